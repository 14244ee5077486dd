#!/usr/bin/env bash
# Runs Rails, Spring Boot, Next.js and Podman on a Debian 13 machine whose /var/lib is on ext4.
#
#   cluster/tests/frameworks/run.sh PACKAGE_DIRECTORY [STEP...]
#
# The packages of `cluster/deploy/package --debug` are enough. Needs root. The machine is on a private network.
set -euo pipefail
packages=$(realpath "${1:?usage: $0 PACKAGE_DIRECTORY [STEP...]}")
cd "$(dirname "$0")"
../../../.ci/need mkfs.ext4:e2fsprogs
system=$(flock system.sh ./system.sh)

work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
# systemd 257 needs cgroup v2, whichever version this machine uses.
SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 PYTHONPATH=$PWD/../install timeout --signal INT 1500 python3 -Bu main.py "$system" "$work" "$packages" "${@:2}"
