#!/usr/bin/env bash
# Runs the example services against a local cluster with TLS and tokens, and checks their effects.
#
#   flux/examples/languages/run.sh PATH/TO/cluster
#
# Installs missing toolchains with apt-get, which needs root. The first run also compiles Go's standard library.
set -euo pipefail
# shellcheck source=cluster/testkit/scripts/testkit.sh
source "$(dirname "$0")/../../../cluster/testkit/scripts/testkit.sh"
cd "$here"

need curl:curl go:golang-go gofmt:golang-go python3:python3 node:nodejs javac:default-jdk-headless

make_work
declare -A pids=() urls=()
languages=(go python node java)
trap '((${#pids[@]} == 0)) || kill -KILL "${pids[@]}" 2>/dev/null || true; clean_up' EXIT

# Replaces the shared function, to show the logs.
fail() {
  tail -n 20 "$work"/*.log >&2 || true
  echo "examples: $1" >&2
  exit 1
}

# await DESCRIPTION COMMAND...: repeats the command until it succeeds, for at most $patience seconds, or 30.
await() {
  local end=$((SECONDS + ${patience:-30}))
  until "${@:2}"; do
    ((SECONDS < end)) || fail "timed out waiting until $1"
    sleep 0.1
  done
}

# api METHOD PATH [BODY]: calls the registry with the root token.
api() {
  curl -fsS --max-time 40 --cacert "$ca" -H @"$work/authorization" -X "$1" ${3:+--data "$3"} "${REGISTRY_ENDPOINTS##*,}$2"
}

# responds PATTERN METHOD PATH [BODY]
responds() { [[ $(api "${@:2}" 2>/dev/null) =~ $1 ]]; }

printed() { grep -Eq "$2" "$work/$1.log"; }
instance() { echo "/v1/instances/$1-$host-${urls[$1]##*:}"; }

[[ -z $(gofmt -l .) ]] || fail "service.go is not formatted; run gofmt -w"
export CGO_ENABLED=0
go vet service.go
go build -o "$work/service" service.go
javac -Xlint:all -Werror -d "$work" Service.java

# An address of its own keeps the cluster's ports apart from those of other tests.
host=127.$((RANDOM % 200 + 20)).$((RANDOM % 250 + 1)).$((RANDOM % 250 + 1))
cluster_up --secure --free-ports --host "$host" --balancers 1 --backends 0
# shellcheck source=/dev/null
source "$work/cluster/security/env"
ca=$REGISTRY_CA_FILE
root_token=$(cat "$REGISTRY_TOKEN_FILE")
echo "Authorization: Bearer $root_token" >"$work/authorization"
unset REGISTRY_TOKEN_FILE
keytool -importcert -noprompt -file "$ca" -keystore "$work/ca.p12" -storepass example 2>"$work/keytool.log"
token=$(api POST /v1/tokens '{"name": "example", "grants": ["register:example"]}' | grep -oP '"token":"\K[^"]+')

# The examples must pass over the first endpoint.
cluster_do stop node-1 >"$work/cluster.log" 2>&1
await "the other nodes are ready" responds '' GET /readyz

internal=$(cluster_do status -o json | grep -oP '"internal": *"\K[^"]+')
export PAY_URL=$internal/pay
export ADDRESS=$host REGISTRY_TOKEN=$token SSL_CERT_FILE=$ca NODE_EXTRA_CA_CERTS=$ca
start() {
  "${@:2}" >"$work/$1.log" 2>&1 &
  pids[$1]=$!
}
start go "$work/service"
start python python3 service.py
start node node service.mjs
start java java -Djavax.net.ssl.trustStore="$work/ca.p12" -Djavax.net.ssl.trustStorePassword=example -cp "$work" Service

for language in "${languages[@]}"; do
  await "$language has registered" printed "$language" '^registered '
  urls[$language]=$(grep -m 1 -oP '^registered \K.*' "$work/$language.log")
  responds '"CONFIRMED","confirmed":1' POST "$(instance "$language")/wait" || fail "$language is not in rotation"
done
echo "ok: each example registers and passes the balancer's health check"

pays() { [[ $(curl -s --max-time 15 "${urls[$1]}/pay") == "$2"* ]]; }
for language in "${languages[@]}"; do
  pays "$language" "cannot call pay" || fail "$language hides that pay is missing"
done
REGISTRY_TOKEN=$root_token "$cluster" registryctl service set pay --internal >"$work/internal.log" 2>&1
api PUT /v1/instances/pay "{\"service\": \"pay\", \"url\": \"${urls[node]}/as-pay\", \"ttlMs\": 300000}" >/dev/null
for language in "${languages[@]}"; do
  await "$language has called pay" pays "$language" "hello from Node.js"
done
api DELETE /v1/instances/pay >/dev/null
echo "ok: each example calls an internal service"

# The examples use node-2 now. It stays frozen until the end.
{ cluster_do start node-1 && cluster_do pause node-2; } >>"$work/cluster.log" 2>&1
await "the other nodes accept writes" responds regRev PUT /v1/instances/peer "{\"service\": \"example\", \"url\": \"${urls[go]}/peer\", \"ttlMs\": 300000}"
for language in "${languages[@]}"; do
  patience=10 await "$language has seen the new instance" printed "$language" '^(up|changed): .*/peer'
done
api DELETE /v1/instances/peer >/dev/null
forgot_peer() { [[ $(grep '^up: ' "$work/$1.log" | tail -n 1) != */peer* ]]; }
for language in go python node; do
  await "$language has seen the instance leave" forgot_peer "$language"
done
await "java has seen the instance leave" printed java '^changed: .*"DELETE"'
echo "ok: each example follows the watch past a frozen node"

# A deploy refuses instances without a version, so the examples' own are taken out.
for language in "${languages[@]}"; do
  api POST "$(instance "$language")/drain" >/dev/null
done
release() { api PUT "/v1/instances/$1" "{\"service\": \"example\", \"version\": \"$1\", \"url\": \"${urls[go]}/$2\", \"ttlMs\": 300000}" >/dev/null; }
release v1 old
api POST /v1/services/example/deploys '{"version": "v2", "manual": true}' >/dev/null
release v2 new
release v1 moved
for language in go python node; do
  await "$language calls only the old version" printed "$language" '^up: [^ ]*/moved$'
done
await "java calls only the old version" printed java '^versions: v1$'
api POST /v1/services/example/promote '{}' >/dev/null
for language in go python node; do
  await "$language calls only the new version" printed "$language" '^up: [^ ]*/new$'
done
await "java calls only the new version" printed java '^versions: v2$'
api DELETE /v1/instances/v1 >/dev/null
api DELETE /v1/instances/v2 >/dev/null
echo "ok: each example skips a version until it is promoted"

for language in "${languages[@]}"; do
  api DELETE "$(instance "$language")" >/dev/null
done
registered_again() { (($(grep -c '^registered ' "$work/$1.log") == 2)); }
for language in "${languages[@]}"; do
  await "$language has registered again" registered_again "$language"
done
echo "ok: each example sends heartbeats, and replaces a lost lease"

# A participant that acknowledges nothing holds every drain until it leaves.
api PUT /v1/balancers/silent >/dev/null
kill -TERM "${pids[@]}"
for language in "${languages[@]}"; do
  await "$language is draining" responds '"DRAINING"' GET "$(instance "$language")"
  [[ $(curl -fsS --max-time 10 "${urls[$language]}") == "hello from "* ]] || fail "$language stopped before its drain ended"
done
api DELETE /v1/balancers/silent >/dev/null
exited() { ! kill -0 "${pids[$1]}" 2>/dev/null; }
for language in "${languages[@]}"; do
  await "$language has exited" exited "$language"
  # The JVM reports SIGTERM in its exit code.
  wait "${pids[$language]}" || [[ $language:$? == java:143 ]] || fail "$language exited with an error"
  unset "pids[$language]"
  printed "$language" '^drain: CONFIRMED$' || fail "the drain of $language was not confirmed"
  ! printed "$language" 'failed: (Error: )?\{' || fail "the registry rejected a call from $language"
done
! responds '"instances"' GET /v1/services/example || fail "an example is still registered"
echo "ok: each example keeps serving until its drain is confirmed, and then deregisters"
