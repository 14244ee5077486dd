#!/usr/bin/env bash
# Runs a Django site, a Celery worker and an Express service on three Debian machines with the package.
#
#   cluster/tests/acceptance/run.sh PACKAGE_DIRECTORY [SCENARIO | SCENARIO.STEP]...
#   cluster/tests/acceptance/run.sh PACKAGE_DIRECTORY --upgrade-from COMMIT
#
# The packages of `cluster/deploy/package --debug` are enough. `main.py` lists the steps.
# An upgrade to release packages needs DEBUG_CLUSTER, as ../install/kills.py explains.
# Needs root. The machines and the test itself are on a private network.
set -euo pipefail
packages=$(realpath "${1:?usage: $0 PACKAGE_DIRECTORY [SCENARIO | SCENARIO.STEP]...}")
[[ -z ${DEBUG_CLUSTER:-} ]] || DEBUG_CLUSTER=$(realpath "$DEBUG_CLUSTER")
cd "$(dirname "$0")"
../../../.ci/need /usr/sbin/dockerd:docker.io chromium:chromium curl:curl openssl:openssl python3:python3-venv
../../testkit/scripts/pebble.sh --install
system=$(flock system.sh ./system.sh)
python=$(../../../.ci/python-env acceptance requirements.txt)
script=main.py arguments=("${@:2}")
if [[ ${2:-} == --upgrade-from ]]; then
    released=$(./released-package.sh "${3:?--upgrade-from needs a commit}")
    script=upgrade.py arguments=("$released")
fi

work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
unset http_proxy https_proxy all_proxy HTTP_PROXY HTTPS_PROXY ALL_PROXY
PYTHONPATH=$PWD/../install timeout --signal INT 3600 unshare --net "$python" -Bu "$script" "$system" "$work" "$packages" "${arguments[@]}"
