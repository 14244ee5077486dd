# shellcheck shell=bash
# Tools for the scripts in this directory.

cache=${XDG_CACHE_HOME:-$HOME/.cache}

# need PROGRAM:PACKAGE...: installs the Debian packages of the programs that are missing.
need() {
    local tool missing=()
    for tool in "$@"; do command -v "${tool%:*}" >/dev/null || missing+=("${tool#*:}"); done
    ((${#missing[@]} > 0)) || return 0
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}"
}

# Runs Docker Compose, whose `config` command needs no Docker engine. Debian 12 has only version 1.
compose() {
    local root=$cache/flux-docker-compose
    if docker compose version >/dev/null 2>&1; then
        docker compose "$@"
    else
        [[ -x $root/bin/docker-compose ]] || micromamba create -q -y -p "$root" -c conda-forge docker-compose >&2
        "$root/bin/docker-compose" "$@"
    fi
}
