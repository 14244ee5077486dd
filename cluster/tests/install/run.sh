#!/usr/bin/env bash
# Installs the package on scratch Debian machines and follows docs/reference/hosts.md and
# docs/reference/manual-operation.md, checks that services are isolated, and runs the services of compose.yaml.
# It also runs the guides' recipes for Python's servers, static files, databases and ufw, and tests the hosts' firewalls.
#
#   cluster/tests/install/run.sh PACKAGE_DIRECTORY
#
# The packages of `cluster/deploy/package --debug` are enough. Release packages need DEBUG_CLUSTER, as kills.py explains.
# Needs root. The machines are systemd-nspawn containers on a private network. Their base system is cached.
set -euo pipefail
packages=$(realpath "${1:?usage: $0 PACKAGE_DIRECTORY}")
[[ -z ${DEBUG_CLUSTER:-} ]] || DEBUG_CLUSTER=$(realpath "$DEBUG_CLUSTER")
cd "$(dirname "$0")"
../../../.ci/need readelf:binutils prometheus:prometheus python3:python3-venv
base=$(./base.sh)

work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
../../testkit/scripts/pebble.sh --install
mkdir "$work/hosts" "$work/isolation" "$work/guide" "$work/compose"
./compose.sh -f ../../deploy/container/compose.yaml config --format json >"$work/compose.json"
export PYTHONDONTWRITEBYTECODE=1
timeout --signal INT 1200 python3 hosts.py "$base" "$work/hosts" "$packages"
timeout --signal INT 600 python3 isolation.py "$base" "$work/isolation" "$packages"
timeout --signal INT 600 python3 services.py "$base" "$work/services" "$packages"
timeout --signal INT 1500 python3 upkeep.py "$base" "$work/upkeep" "$packages"
timeout --signal INT 600 python3 guide.py "$base" "$work/guide" "$packages"
timeout --signal INT 600 python3 nginx.py "$base" "$work/nginx" "$packages"
timeout --signal INT 600 python3 servers.py "$base" "$work/servers" "$packages"
timeout --signal INT 600 python3 databases.py "$base" "$work/databases" "$packages"
./systemd.sh "$packages" closed_ports_site.py monitoring.py
debian_13=$(./base.sh 13)
timeout --signal INT 900 python3 firewall.py "$debian_13" "$work/firewall" "$packages"
timeout --signal INT 300 python3 compose.py "$base" "$work/compose" "$packages" "$work/compose.json"
