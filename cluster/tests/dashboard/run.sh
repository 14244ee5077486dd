#!/usr/bin/env bash
# Checks that every query of the Grafana dashboard returns data when Prometheus scrapes a cluster as in deploy/.
#
#   cluster/tests/dashboard/run.sh PATH/TO/cluster
#
# Requires root, because it runs in a network namespace in which the default ports are free. Installs Prometheus with
# apt-get if it is missing. Takes about 30 s.
set -euo pipefail
cluster=$(realpath "${1:?usage: $0 PATH/TO/cluster}")
here=$(cd "$(dirname "$0")" && pwd)

[[ -x $cluster ]] || { echo "dashboard: $cluster is not executable; run cargo build --release -p cluster" >&2; exit 1; }
"$here/../../../.ci/need" python3:python3 unshare:util-linux prometheus:prometheus

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# The PID namespace ensures that all processes exit with this script.
timeout 300 unshare --net --pid --fork --kill-child --mount-proc \
  python3 "$here/queries.py" "$cluster" "$here/../../deploy" "$work"
