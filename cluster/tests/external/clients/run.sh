#!/usr/bin/env bash
# Tests the Prometheus, DNS, Consul and Eureka adapters with real clients.
#
#   cluster/tests/external/clients/run.sh PATH/TO/cluster                       the clients that start quickly
#   cluster/tests/external/clients/run.sh PATH/TO/cluster --all                 also Java, deploys, the clients of keys, and the comparison with Consul
#   cluster/tests/external/clients/run.sh PATH/TO/cluster FILE [ARGUMENT...]    one test file, with arguments for pytest
#
# Installs missing Debian packages, which needs root, and caches the other clients outside the checkout. Set
# CLIENTS_WORK to a new directory to keep the logs.
set -euo pipefail
usage='[--all | FILE [ARGUMENT...]]'
# shellcheck source=cluster/testkit/scripts/testkit.sh
source "$(dirname "$0")/../../../testkit/scripts/testkit.sh"
shift
cd "$here"
case ${1:-} in
  "") set -- test_discovery.py test_dnsmasq.py test_traefik_routes.py ;;
  --all) set -- . "${@:2}" ;;
esac
selected() { [[ $arguments == " . "* || $arguments == *" $1"* ]]; }
arguments=" $* "

need python3:python3-venv dig:bind9-dnsutils
if selected test_discovery.py; then
  need haproxy:haproxy nginx:nginx-light prometheus:prometheus
  PATH=$PATH:$(need --conda traefik=3.7.1)
  # Debian builds Prometheus without Consul discovery.
  PROMETHEUS_WITH_CONSUL=$(need --conda prometheus=2.34.0)/prometheus
  GO_CLIENT=${XDG_CACHE_HOME:-$HOME/.cache}/flux-go-client-$(cat go/* | sha256sum | cut -c1-16)
  [[ -x $GO_CLIENT ]] || CGO_ENABLED=0 go build -C go -buildvcs=false -o "$GO_CLIENT"
  export PROMETHEUS_WITH_CONSUL GO_CLIENT
fi
if selected test_dns_deploys.py; then
  need haproxy:haproxy
  # Debian 12's nginx cannot read SRV records.
  NGINX_WITH_SRV=$(need --conda nginx=1.31.1)/nginx
  export NGINX_WITH_SRV
fi
if selected test_dnsmasq.py; then
  need dnsmasq:dnsmasq-base
fi
if selected test_traefik_routes.py || selected test_key_clients.py; then
  PATH=$PATH:$(need --conda traefik=3.7.1)
fi
if selected test_key_clients.py; then
  PATH=$(need --conda vault=2.0.1):$PATH
  PATH=$(need --conda opentofu=1.11.5):$PATH
  PATH=$(need --go github.com/hashicorp/consul-template@v0.41.1):$PATH
fi
if selected test_patroni.py; then
  need pg_ctlcluster:postgresql /usr/bin/python3:python3
  postgres_dirs=(/usr/lib/postgresql/*/bin)
  export POSTGRES_BIN=${postgres_dirs[-1]}
fi
if selected test_differential.py || selected test_keys_differential.py || selected test_key_clients.py; then
  PATH=$(need --conda consul=1.7.3):$PATH
fi
python=$(python_env)

if [[ -z ${CLIENTS_WORK:-} ]]; then
  make_work
  CLIENTS_WORK=$work
fi
mkdir -p "$CLIENTS_WORK"
# These variables would send the clients to other servers.
unset_proxies
unset "${!CONSUL_@}" "${!REGISTRY_@}" "${!VAULT_@}" "${!PATRONI_@}" "${!TF_@}"
export CLUSTER=$cluster CLIENTS_WORK
# On SIGINT, pytest stops the servers before it exits.
timeout --foreground --signal INT 1800 "$python" -m pytest -p no:cacheprovider --tb=short -v "$@"
