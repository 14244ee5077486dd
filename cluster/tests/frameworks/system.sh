#!/usr/bin/env bash
# Prints the directory of the machines' cached system: Debian 13, Podman, and in /srv a release of each generated program.
# The machines reach no package repository, so everything is downloaded here.
set -euo pipefail
cd "$(dirname "$0")"
base=$(../install/base.sh 13)
system=${XDG_CACHE_HOME:-$HOME/.cache}/flux-frameworks-$(find system.sh programs -type f | sort | xargs cat | sha256sum | cut -c1-16)
root=$system.new

inside() { systemd-nspawn --quiet --register=no --keep-unit --console=pipe --resolv-conf=off --private-network -D "$root" "$@"; }

install_packages() {
    local apt=(apt-get -qq -o "Dir=$root" -o APT::Sandbox::User=root)
    local install=(install -y --no-install-recommends podman crun busybox-static rails puma default-jre-headless nodejs)
    "${apt[@]}" update
    "${apt[@]}" -o "Dir::Cache::archives=$root/var/cache/apt/archives" "${install[@]}" --download-only
    inside -E DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Options::=--force-unsafe-io "${install[@]}"
    inside sh -ec 'apt-get clean; rm -r /var/lib/apt/lists/*'
}

generate_rails_site() {
    inside --chdir /srv sh -ec 'rails new blog --api --minimal --skip-active-record --skip-bundle --skip-git --skip-test --quiet
        mkdir rails; mv blog rails/v1; cd rails/v1; printf "gem \"rails\"\ngem \"puma\"\n" >Gemfile; bundle install --local --quiet'
    cp programs/routes.rb "$root/srv/rails/v1/config"
}

build_spring_service() (
    cp -r programs/spring "$root/tmp"
    cd "$root/tmp/spring"
    mvn --batch-mode --quiet package
    install -D -m 644 target/app.jar "$root/srv/spring/v1/app.jar"
    rm -r "$root/tmp/spring"
)

build_next_site() (
    mkdir "$root/srv/next"
    cp -r programs/next "$root/srv/next/v1"
    cd "$root/srv/next/v1"
    npm install --ignore-scripts --no-audit --no-fund --loglevel error
    NEXT_TELEMETRY_DISABLED=1 npx next build
)

if [[ ! -d $system ]]; then
    ../../../.ci/need npm:npm mvn:maven javac:default-jdk-headless
    rm -rf --one-file-system "$root"
    cp -a "$base" "$root"
    install_packages
    generate_rails_site
    build_spring_service
    build_next_site
    mv "$root" "$system"
fi >&2
echo "$system"
