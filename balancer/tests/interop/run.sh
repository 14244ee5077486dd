#!/usr/bin/env bash
# Tests the balancer against independent implementations: curl, nghttp2's h2load, the Python gRPC client and servers,
# and Chromium (a WebSocket and the status page).
#
#   balancer/tests/interop/run.sh PATH/TO/cluster
#
# Starts a local cluster on free ports and stops it afterwards. Installs missing tools with apt-get, which needs root,
# and Python packages into a cached directory outside the checkout. Takes about 30 seconds.
set -euo pipefail
cluster=$(realpath "${1:?usage: $0 PATH/TO/cluster}")
here=$(cd "$(dirname "$0")" && pwd)
[[ -x $cluster ]] || { echo "interop: $cluster is not executable; run: cargo build --release -p cluster" >&2; exit 1; }

"$here/../../../.ci/need" python3:python3-venv curl:curl openssl:openssl h2load:nghttp2-client chromium:chromium
python=$("$here/../../../.ci/python-env" interop "$here/requirements.txt")

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
"$python" -m grpc_tools.protoc -I "$here" --python_out="$work" --grpc_python_out="$work" calls.proto
openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=localhost -addext subjectAltName=DNS:localhost,IP:127.0.0.1 \
  -keyout "$work/key.pem" -out "$work/cert.pem" 2>"$work/openssl.log" || { cat "$work/openssl.log" >&2; exit 1; }
PYTHONPATH=$work timeout 240 "$python" "$here/interop.py" "$cluster" "$work"
