#!/usr/bin/env bash
# Installs the tools that the scratch machines need, and prints the directory of their cached base system.
#
#   base.sh [12 | 13]     The release of Debian. The default is 12.
set -euo pipefail
"$(dirname "$0")/../../../.ci/need" debootstrap:debootstrap systemd-nspawn:systemd-container ssh-keygen:openssh-client ip:iproute2

suites=([12]=bookworm [13]=trixie)
release=${1:-12}
base=${XDG_CACHE_HOME:-$HOME/.cache}/flux-debian-$release
mkdir -p "${base%/*}"
exec 9>"$base.lock"
flock 9
if [[ ! -d $base ]]; then
    rm -rf "$base.new"
    debootstrap --variant=minbase --include=systemd,procps,curl,python3,openssh-server "${suites[release]}" "$base.new" >/dev/null
    mv "$base.new" "$base"
fi
echo "$base"
