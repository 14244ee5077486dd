# shellcheck shell=bash disable=SC2154
# Installs the programs that .ci/run needs. The interoperability scripts install their own clients.

deny_version=0.19.0
deny_root=$cache/flux-cargo-deny-$deny_version

install_tools() {
    # Compilers for jemalloc and the fuzzer, tools for disk and network faults, and the benchmarks' baselines.
    local wanted=(
        cc:build-essential c++:build-essential make:build-essential chrt:util-linux mkfs.ext4:e2fsprogs
        mkfs.xfs:xfsprogs mount:mount strace:strace ip:iproute2 curl:curl python3:python3-venv
        shellcheck:shellcheck etcd:etcd-server haproxy:haproxy nginx:nginx-light
    )
    for tool in "${wanted[@]}"; do
        command -v "${tool%:*}" >/dev/null && continue
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${wanted[@]#*:}"
        break
    done

    # Debian has no cargo-deny, and building it takes minutes, so prefer conda-forge's.
    [[ -x $deny_root/bin/cargo-deny ]] ||
        { command -v micromamba >/dev/null && micromamba create -q -y -p "$deny_root" -c conda-forge "cargo-deny=$deny_version"; } ||
        cargo install --quiet --debug --locked --root "$deny_root" cargo-deny --version "$deny_version"
}
