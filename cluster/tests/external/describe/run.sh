#!/usr/bin/env bash
# Checks the API descriptions with independent tools: Schemathesis compares both OpenAPI documents with their servers, and
# grpcurl lists and calls the gRPC API without a proto file.
#
#   cluster/tests/external/describe/run.sh PATH/TO/cluster [SEED [EXAMPLES]]
#
# EXAMPLES is the number of random requests per operation. The cluster runs in its own network namespace, so that a
# generated address can reach only loopback. Installs the tools into a cached directory outside the checkout.
set -euo pipefail
usage='[SEED [EXAMPLES]]'
# shellcheck source=cluster/testkit/scripts/testkit.sh
source "$(dirname "$0")/../../../testkit/scripts/testkit.sh"
seed=${2:-1} examples=${3:-5}

if [[ -z ${DESCRIBE_WORK:-} ]]; then
  need python3:python3-venv unshare:util-linux ip:iproute2
  DESCRIBE_PYTHON=$(python_env)
  PATH=$(need --conda grpcurl=1.9.3):$PATH
  make_work
  export DESCRIBE_PYTHON DESCRIBE_WORK=$work
  # The process namespace ends the cluster together with the script.
  timeout 600 unshare --map-root-user --net --pid --fork --kill-child --mount-proc "$here/run.sh" "$cluster" "$seed" "$examples"
  exit
fi

work=$DESCRIBE_WORK
# `cluster up` removes temporary clusters whose processes it cannot see, so this process namespace must not share their directory.
export TMPDIR=$work XDG_RUNTIME_DIR=$work
cd "$work"
ip link set lo up
unset_proxies
# The only voter cannot be removed, so no generated request destroys a cluster of one node.
cluster_up --secure --nodes 1 --balancers 1 --backends 1
rest=$(cluster_urls nodes rest) grpc=$(cluster_urls nodes grpc) admin=$(cluster_urls balancers admin)
ca=cluster/security/ca.pem root=$(<cluster/security/root.token)

# Runs grpcurl with the given arguments, and fails unless its output contains the first.
expect() {
  local expected=$1 output
  output=$(grpcurl -cacert "$ca" -max-time 20 "${@:2}" 2>&1) || true
  [[ $output == *"$expected"* ]] || { printf 'describe: expected "%s" from grpcurl, but got:\n%s\n' "$expected" "$output" >&2; exit 1; }
}
node=${grpc#https://} token=(-H "authorization: Bearer $root")
expect Unauthenticated "$node" list
expect registry.v1.Registry "${token[@]}" "$node" list
expect "rpc CreateToken" "${token[@]}" "$node" describe
expect "The lease TTL" "${token[@]}" "$node" describe registry.v1.Instance.ttl_ms
expect regRev "${token[@]}" -d '{"instance":{"id":"a","service":"web","url":"http://127.0.0.1:1"}}' "$node" registry.v1.Registry/Register
expect '"identity": "root"' "${token[@]}" -d '{"id":"a"}' "$node" registry.v1.Catalog/InstanceHistory
expect '"reason": "NOT_FOUND"' "${token[@]}" -d '{"id":"b"}' "$node" registry.v1.Registry/Get
expect '"serviceName": "web"' "${token[@]}" "$node" serviceregistry.ServiceRegistry/GetHealthyServices
expect '"SERVING"' -reflect-header "authorization: Bearer $root" "$node" grpc.health.v1.Health/Check
echo "describe: grpcurl ok"

# Runs Schemathesis against the server NAME at URL with TOKEN and further arguments.
compare() {
  local name=$1 url=$2 secret=$3
  PYTHONPATH=$here SCHEMATHESIS_HOOKS=$here/hooks.py "$DESCRIBE_PYTHON" -m schemathesis.cli run "$url/openapi.json" \
    --header "Authorization: Bearer $secret" --tls-verify "$ca" --seed "$seed" --max-examples "$examples" \
    --phases examples,coverage,fuzzing --generation-database none --suppress-health-check all --no-shrink \
    --continue-on-failure --request-timeout 20 --no-color "${@:4}" >"$name.log" 2>&1 || { cat "$name.log" >&2; return 1; }
  echo "describe: $name ok:$(grep -A 1 '^Test cases' "$name.log" | tail -n 1)"
}
PYTHONPATH=$here "$DESCRIBE_PYTHON" -B -m unittest --quiet test_spellings
failed=0
# This call would stop the balancer.
compare balancer "$admin" "$(<cluster/security/balancer-admin.token)" --exclude-path /v1/drain || failed=1
compare registry "$rest" "$root" || failed=1
exit "$failed"
