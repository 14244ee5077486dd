#!/usr/bin/env bash
# Prints the directory of the machines' cached system: Debian, its servers, and in /opt the generated programs.
# The machines reach no package repository, so everything is downloaded here.
set -euo pipefail
cd "$(dirname "$0")"
base=$(../install/base.sh)
system=${XDG_CACHE_HOME:-$HOME/.cache}/flux-acceptance-$(cat system.sh programs/shop/requirements.txt | sha256sum | cut -c1-16)
root=$system.new

inside() { systemd-nspawn --quiet --register=no --keep-unit --console=pipe --resolv-conf=off --private-network -D "$root" "$@"; }

install_packages() {
    local apt=(apt-get -qq -o "Dir=$root" -o APT::Sandbox::User=root)
    local install=(install -y --no-install-recommends postgresql redis-server docker.io docker-registry nodejs npm python3-venv rsync age time keepalived haproxy sudo
        prometheus prometheus-alertmanager python3-grpcio)
    "${apt[@]}" update
    "${apt[@]}" -o "Dir::Cache::archives=$root/var/cache/apt/archives" "${install[@]}" --download-only
    inside -E DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Options::=--force-unsafe-io "${install[@]}"
    inside sh -ec 'apt-get clean; rm -r /var/lib/apt/lists/*'
    inside systemctl disable postgresql redis-server docker docker.socket containerd docker-registry haproxy prometheus prometheus-alertmanager
}

generate_django_site() {
    python3 -m venv "$root/tmp/pip"
    "$root/tmp/pip/bin/pip" download --quiet --only-binary :all: --python-version 3.11 -d "$root/opt/wheels" -r programs/shop/requirements.txt
    rm -r "$root/tmp/pip"
    printf '[global]\nno-index = true\nfind-links = /opt/wheels\n' >"$root/etc/pip.conf"
    inside --chdir /opt sh -ec 'python3 -m venv /tmp/venv; . /tmp/venv/bin/activate; pip install --quiet --no-compile django
        django-admin startproject shop; cd shop; python -B manage.py startapp orders'
}

generate_express_service() (
    cd "$root/opt"
    npx --yes express-generator@4.16.1 --no-view api
    cd api
    npm install --ignore-scripts --no-audit --no-fund --loglevel error
)

# A base image with only a shell, Node.js and npm is quick to push and to pull.
pack_node_image() {
    # shellcheck disable=SC2016
    inside sh -ec 'programs="/bin/sh /usr/bin/env /usr/bin/node"
        tar -chf /opt/node.tar $programs $(ldd $programs | grep -oP "\s\K/\S+" | sort -u) /etc/passwd /etc/group
        tar -rf /opt/node.tar /usr/bin/npm /usr/share/nodejs /usr/share/node_modules /tmp'
}

if [[ ! -d $system ]]; then
    ../../../.ci/need python3:python3-venv npm:npm
    rm -rf --one-file-system "$root"
    cp -a "$base" "$root"
    install_packages
    generate_django_site
    generate_express_service
    pack_node_image
    mv "$root" "$system"
fi >&2
echo "$system"
