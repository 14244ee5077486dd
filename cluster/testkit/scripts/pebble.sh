#!/usr/bin/env bash
# Runs Pebble, an ACME server for tests, and the DNS server that it asks. Both end when standard input closes.
#
#   cluster/testkit/scripts/pebble.sh DIR HOST [HTTP_PORT]
#   cluster/testkit/scripts/pebble.sh --install
#
# HOST is a loopback address that nothing else uses, and Pebble sends HTTP-01 requests to HTTP_PORT (5002). The script
# prints "ready" once these exist:
#
#   https://HOST:14000/dir   the directory, verified by DIR/ca.pem
#   DIR/root.pem             the root of the certificates that Pebble issues
#   HOST:8053                the DNS server, in which no name has an address at first
#   http://HOST:8055         its management API, with /add-a, /set-default-ipv4, /set-txt and /clear-txt
#   DIR/pebble.log           Pebble's log
#
# The profile "default" lasts 90 days. With SHORT_PROFILE_S set, the only profile is "short" and lasts that long.
# With EXTERNAL_ACCOUNT_KEY set to a key in base64url, an account must be bound to it under the id "test".
set -euo pipefail
bin=$("$(dirname "$0")/../../../.ci/need" --go github.com/letsencrypt/pebble/v2/cmd/...@v2.10.3)
[[ ${1:-} != --install ]] || exit 0
host=${2:?usage: $0 DIR HOST [HTTP_PORT]}
mkdir -p "$1"
cd "$1"
unset http_proxy https_proxy all_proxy HTTP_PROXY HTTPS_PROXY ALL_PROXY

key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2)
openssl req -x509 "${key[@]}" -subj /CN=pebble-ca -keyout ca.key -out ca.pem 2>openssl.log
openssl req -x509 "${key[@]}" -subj /CN=pebble -CA ca.pem -CAkey ca.key -addext "subjectAltName=IP:$host" \
  -addext basicConstraints=CA:FALSE -keyout server.key -out server.pem 2>openssl.log

# Pebble picks a profile at random for an order that names none, so there is only one.
profile='"default": {"description": "90 days", "validityPeriod": 7776000}'
[[ -z ${SHORT_PROFILE_S:-} ]] || profile='"short": {"description": "short", "validityPeriod": '$SHORT_PROFILE_S'}'
binding=
[[ -z ${EXTERNAL_ACCOUNT_KEY:-} ]] ||
  binding='"externalAccountBindingRequired": true, "externalAccountMACKeys": {"test": "'$EXTERNAL_ACCOUNT_KEY'"},'
cat >pebble.json <<END
{"pebble": {
  "listenAddress": "$host:14000", "managementListenAddress": "$host:15000", "httpPort": ${3:-5002}, "tlsPort": 5001,
  "certificate": "server.pem", "privateKey": "server.key", "keyAlgorithm": "ecdsa", $binding
  "retryAfter": {"authz": 1, "order": 1}, "profiles": {$profile}
}}
END

pids=()
trap 'kill "${pids[@]}" 2>/dev/null; wait' EXIT
"$bin/pebble-challtestsrv" -dnsserver "$host:8053" -management "$host:8055" -http01 '' -https01 '' -doh '' -tlsalpn01 '' \
  -defaultIPv4 '' -defaultIPv6 '' >dns.log 2>&1 &
pids+=($!)
PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=${PEBBLE_WFE_NONCEREJECT:-0} PEBBLE_AUTHZREUSE=${PEBBLE_AUTHZREUSE:-0} \
  "$bin/pebble" -config pebble.json -dnsserver "$host:8053" >pebble.log 2>&1 &
pids+=($!)

end=$((SECONDS + 30))
until curl -fs --max-time 5 --cacert ca.pem -o root.pem "https://$host:15000/roots/0" &&
  curl -s --max-time 5 -o /dev/null "http://$host:8055/"; do
  ((SECONDS < end)) || { cat pebble.log dns.log >&2 && echo "pebble.sh: the servers did not start" >&2 && exit 1; }
  sleep 0.05
done
echo ready
while read -r _; do :; done
