# shellcheck shell=bash disable=SC2154
# Installs the programs that .ci/run needs. The interoperability scripts install their own clients.

deny_version=0.19.0
deny_root=$cache/flux-cargo-deny-$deny_version
node_root=$cache/flux-node-20
PATH=$node_root/bin:$PATH

has_node_20() {
    node -e 'process.exit(parseInt(process.versions.node) >= 20 ? 0 : 1)' 2>/dev/null
}

# Compilers, tools for disk and network faults and for packaging, and the benchmarks' baselines, as PROGRAM:PACKAGE.
debian_tools=(
    cc:build-essential c++:build-essential make:build-essential git:git chrt:util-linux mkfs.ext4:e2fsprogs
    mkfs.xfs:xfsprogs mount:mount strace:strace ip:iproute2 curl:curl python3:python3-venv
    shellcheck:shellcheck etcd:etcd-server haproxy:haproxy nginx:nginx-light prometheus:prometheus
    dpkg-shlibdeps:dpkg-dev
)

# Prints the tools that are not installed.
missing_tools() {
    local tool
    for tool in "${debian_tools[@]}"; do
        command -v "${tool%:*}" >/dev/null || echo "${tool%:*} (package ${tool#*:})"
    done
    # Without python3-venv, Debian's Python has the venv module but cannot install pip into an environment.
    python3 -c 'import venv, ensurepip' 2>/dev/null || echo "Python's venv module (package python3-venv)"
}

install_tools() {
    local missing
    if [[ -n $(missing_tools) ]]; then
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${debian_tools[@]#*:}"
        missing=$(missing_tools)
        if [[ -n $missing ]]; then
            printf 'Still missing after the installation. Check that PATH includes /usr/sbin:\n%s\n' "$missing"
            return 1
        fi
    fi

    # Debian 12 lacks cargo-deny, grpcurl, Docker Compose 2 and Node.js 20, so they come from conda-forge.
    command -v micromamba >/dev/null || { echo "micromamba is missing: see docs/testing.md#continuous-integration" && return 1; }
    has_node_20 || micromamba create -q -y -p "$node_root" -c conda-forge "nodejs=20"
    [[ -x $deny_root/bin/cargo-deny ]] ||
        micromamba create -q -y -p "$deny_root" -c conda-forge "cargo-deny=$deny_version" ||
        cargo install --quiet --debug --locked --root "$deny_root" cargo-deny --version "$deny_version"
    "$deny_root/bin/cargo-deny" --version
}
