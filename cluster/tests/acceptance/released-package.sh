#!/usr/bin/env bash
# Builds the package of an earlier commit once, unoptimised, and prints its directory.
#
#   cluster/tests/acceptance/released-package.sh COMMIT
set -euo pipefail
commit=${1:?usage: $0 COMMIT}
out=${XDG_CACHE_HOME:-$HOME/.cache}/flux-package-$commit
if [[ ! -d $out ]]; then
    work=$out.partial
    trap 'rm -rf "$work"' EXIT
    mkdir -p "$work/package"
    git -C "$(dirname "$0")/../../.." archive "$commit" | tar -x -C "$work"
    FLUX_COMMIT=$commit CARGO_TARGET_DIR=$work/target CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off \
        "$work/cluster/deploy/package" >&2
    mv "$work"/target/package/flux_*.deb "$work/package"
    mv "$work/package" "$out"
fi
echo "$out"
