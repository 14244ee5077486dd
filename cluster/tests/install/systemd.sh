#!/usr/bin/env bash
# The short tests of the code that runs as root, on scratch Debian machines that boot systemd.
#
#   cluster/tests/install/systemd.sh PACKAGE_DIRECTORY [SCRIPT...]
#
# Needs root, and the packages of `cluster/deploy/package --debug`, which have kill points.
# JOBS scripts run at a time, by default one for each core. Each has its own machines and network.
# RELEASED_PACKAGES names the packages to test an upgrade from: those of 0.1.6, for closed_ports_site.py.
set -euo pipefail

# Each script gets the base system, an empty directory and the packages. The longest comes first.
scripts=(
    remedies.py
    operations.py
    replacements.py
    state.py
    from_compose.py
    remote_hosts.py
    closed_ports.py
    cloud_hosts.py
    balancer_settings.py
    jobs.py
)

packages=$(realpath "${1:?usage: $0 PACKAGE_DIRECTORY [SCRIPT...]}")
(($# == 1)) || scripts=("${@:2}")
cd "$(dirname "$0")"
../../../.ci/need /usr/sbin/dockerd:docker.io redis-server:redis-server busybox:busybox-static iptables:iptables
base=$(./base.sh)

work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT

# The scripts install the package more than ten times, so it is decompressed once.
mkdir "$work/packages"
dpkg-deb --raw-extract "$packages"/flux_*.deb "$work/unpacked"
dpkg-deb -Znone --build "$work/unpacked" "$work/packages" >/dev/null
rm -r "$work/unpacked"

run_script() {
    local result=passed
    mkdir "$work/$1" || return
    timeout --signal INT 1500 python3 -Bu "$1" "$base" "$work/$1" "$work/packages" ${RELEASED_PACKAGES:+"$RELEASED_PACKAGES"} 2>&1 |
        sed -u "s|^|$1: |" | tee "$work/$1.log" || result=FAILED
    rm -rf --one-file-system "${work:?}/$1"
    echo "systemd: $1 $result in $SECONDS s"
    [[ $result == passed ]] || { tail -n 40 "$work/$1.log" >>"$work/failures" && return 1; }
}
export -f run_script
export base work
if ! printf '%s\n' "${scripts[@]}" | xargs -P "${JOBS:-$(nproc)}" -n 1 bash -o pipefail -c 'run_script "$@"' bash; then
    # The output of the later scripts would hide the cause.
    cat "$work/failures"
    exit 1
fi
