#!/usr/bin/env bash
# Tests `registryctl run --image` and the Dockerfile against Debian's Docker daemon.
#
#   cluster/tests/external/containers/run.sh PATH/TO/cluster [TEST...]
#
# Needs root. An unoptimised `cluster` is enough. The daemon has its own socket, data, /run and
# network namespace, so it pulls only from the test and changes nothing on the host. The base system is cached.
set -euo pipefail
usage="[TEST...]"
# shellcheck source=cluster/testkit/scripts/testkit.sh
source "$(dirname "$0")/../../../testkit/scripts/testkit.sh"

if [[ -z ${FLUX_TEST_ISOLATED:-} ]]; then
    need dockerd:docker.io docker-registry:docker-registry curl:curl update-ca-certificates:ca-certificates
    base=$("$here/../../install/base.sh")
    make_work
    # Without the certificates, the Dockerfile would need a package repository.
    tar -cf "$work/base.tar" --one-file-system --exclude={./var/cache/apt,./var/lib/apt/lists,./usr/share/{doc,locale,man}} \
        -C "$base" . -C / ./etc/ssl/certs/ca-certificates.crt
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
# `cluster up` removes temporary clusters whose processes it cannot see, so this process namespace must not share their directory.
export TMPDIR=$work XDG_RUNTIME_DIR=$work
export XDG_STATE_HOME=$work/home
timeout --signal INT 1200 python3 "$here/containers.py" "$cluster" "$work" "$work/base.tar" "${@:2}"
