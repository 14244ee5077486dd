#!/usr/bin/env bash
# Tests the Prometheus, DNS, Consul and Eureka adapters with real clients.
#
#   registry-node/tests/clients/run.sh PATH/TO/cluster                       the clients that start quickly
#   registry-node/tests/clients/run.sh PATH/TO/cluster --all                 also Java clients, and the comparison with Consul
#   registry-node/tests/clients/run.sh PATH/TO/cluster FILE [ARGUMENT...]    one test file, with arguments for pytest
#
# Installs missing Debian packages, which needs root, and caches the other clients outside the checkout. Set
# CLIENTS_WORK to a new directory to keep the logs.
set -euo pipefail
CLUSTER=$(realpath "${1:?usage: $0 PATH/TO/cluster [--all | FILE [ARGUMENT...]]}")
shift
cd "$(dirname "$0")"
[[ -x $CLUSTER ]] || { echo "clients: $CLUSTER is not executable; run: cargo build -p cluster" >&2; exit 1; }
ci=../../../.ci
case ${1:-} in
  "") set -- test_discovery.py ;;
  --all) set -- . "${@:2}" ;;
esac
selected() { [[ $target == . || $target == "$1"* ]]; }
target=$1

"$ci/need" python3:python3-venv dig:bind9-dnsutils
if selected test_discovery.py; then
  "$ci/need" haproxy:haproxy nginx:nginx-light prometheus:prometheus
  PATH=$PATH:$("$ci/need" --conda traefik=3.7.1)
  # Debian builds Prometheus without Consul discovery.
  PROMETHEUS_WITH_CONSUL=$("$ci/need" --conda prometheus=2.34.0)/prometheus
  GO_CLIENT=${XDG_CACHE_HOME:-$HOME/.cache}/flux-go-client-$(cat go/* | sha256sum | cut -c1-16)
  if [[ ! -x $GO_CLIENT ]]; then
    # Debian 12 has only Go 1.19, which is older than go.mod requires.
    GOTOOLCHAIN=local go list -C go -m >/dev/null 2>&1 || PATH=$("$ci/need" --conda go-nocgo=1.26.3):$PATH
    CGO_ENABLED=0 go build -C go -buildvcs=false -o "$GO_CLIENT"
  fi
  export PROMETHEUS_WITH_CONSUL GO_CLIENT
fi
if selected test_differential.py; then
  PATH=$("$ci/need" --conda consul=1.7.3):$PATH
fi
if selected test_spring.py || selected test_kiwi.py; then
  "$ci/need" javac:default-jdk-headless mvn:maven
fi
python=$("$ci/python-env" clients requirements.txt)

if [[ -z ${CLIENTS_WORK:-} ]]; then
  CLIENTS_WORK=$(mktemp -d)
  trap 'rm -rf "$CLIENTS_WORK"' EXIT
fi
mkdir -p "$CLIENTS_WORK"
# These variables would send the clients to other servers.
unset http_proxy https_proxy all_proxy HTTP_PROXY HTTPS_PROXY ALL_PROXY "${!CONSUL_@}" "${!REGISTRY_@}"
export CLUSTER CLIENTS_WORK PYTHONDONTWRITEBYTECODE=1
# On SIGINT, pytest stops the servers before it exits.
timeout --foreground --signal INT 1200 "$python" -m pytest -p no:cacheprovider --tb=short -v "$@"
