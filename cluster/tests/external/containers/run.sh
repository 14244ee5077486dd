#!/usr/bin/env bash
# Tests `registryctl run --image` and the Dockerfile against Debian's Docker daemon.
#
#   cluster/tests/external/containers/run.sh PATH/TO/cluster [TEST...]
#
# Needs root. An unoptimised `cluster` is enough. The daemon has its own socket, data, /run and
# network namespace, so it pulls only from the test and changes nothing on the host. The base image is cached.
set -euo pipefail
usage="[TEST...]"
# shellcheck source=cluster/testkit/scripts/testkit.sh
source "$(dirname "$0")/../../../testkit/scripts/testkit.sh"

base=${XDG_CACHE_HOME:-$HOME/.cache}/flux-container-base.tar
if [[ -z ${FLUX_TEST_ISOLATED:-} ]]; then
    need dockerd:docker.io docker-registry:docker-registry curl:curl debootstrap:debootstrap ip:iproute2
    if [[ ! -e $base ]]; then
        rm -rf --one-file-system "$base.root"
        debootstrap --variant=minbase --include=ca-certificates,curl,python3 bookworm "$base.root" >/dev/null
        tar -C "$base.root" --one-file-system --exclude='./var/cache/apt/*' --exclude='./var/lib/apt/lists/*' -cf "$base.new" .
        rm -rf --one-file-system "$base.root"
        mv "$base.new" "$base"
    fi
    make_work
    FLUX_TEST_ISOLATED=$work unshare --net --mount --pid --fork --kill-child --mount-proc "$0" "$@"
    exit
fi

# This is the first process of its namespaces. Its exit ends the daemon, the containers and the cluster.
work=$FLUX_TEST_ISOLATED
mount -t tmpfs tmpfs /run
ip link set lo up
# Otherwise Docker prints a warning for each container.
echo 1 >/proc/sys/net/ipv4/ip_forward
unset_proxies
unset DOCKER_CONTEXT DOCKER_TLS_VERIFY
export DOCKER_HOST=unix://$work/docker.sock DOCKER_CONFIG=$work/client PATH=/usr/bin:$PATH
export XDG_STATE_HOME=$work/home
timeout --signal INT 1200 python3 "$here/containers.py" "$cluster" "$work" "$base" "${@:2}"
