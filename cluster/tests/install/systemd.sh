#!/usr/bin/env bash
# The short tests of the code that runs as root, on scratch Debian machines that boot systemd.
#
#   cluster/tests/install/systemd.sh PACKAGE_DIRECTORY [SCRIPT...]
#
# Needs root, and the packages of `cluster/deploy/package --debug`, which have kill points.
# For state.py, RELEASED_PACKAGES names the packages of 0.1.3 to test an upgrade from.
set -euo pipefail

# Each script gets the base system, an empty directory and the packages. Together they should take about five minutes.
scripts=(
    operations.py
    state.py
    replacements.py
)

packages=$(realpath "${1:?usage: $0 PACKAGE_DIRECTORY [SCRIPT...]}")
(($# == 1)) || scripts=("${@:2}")
cd "$(dirname "$0")"
../../../.ci/need /usr/sbin/dockerd:docker.io redis-server:redis-server busybox:busybox-static
base=$(./base.sh)

work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
for script in "${scripts[@]}"; do
    mkdir "$work/$script"
    timeout --signal INT 900 python3 -Bu "$script" "$base" "$work/$script" "$packages" ${RELEASED_PACKAGES:+"$RELEASED_PACKAGES"}
done
