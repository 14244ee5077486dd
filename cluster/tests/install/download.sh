#!/usr/bin/env bash
# Prints a cached directory with a Debian package and those of its dependencies that the base system lacks.
# The machines reach no package repository, and the base system stays minimal so that it hides no dependency of flux.
#
#   download.sh BASE_SYSTEM PACKAGE
set -euo pipefail
base=$1 package=${2:?usage: $0 BASE_SYSTEM PACKAGE}
directory=$base-$package
# apt locks the base system's database for any package, and fails instead of waiting.
exec 9>"$base.lock"
flock 9
if [[ ! -d $directory ]]; then
    new=$directory.new
    rm -rf "$new"
    mkdir -p "$new"/{lists,archives}/partial
    apt=(apt-get -qq -o "Dir=$base" -o "Dir::State::lists=$new/lists" -o "Dir::Cache=$new" -o APT::Sandbox::User=root)
    "${apt[@]}" update
    "${apt[@]}" install -y --no-install-recommends --download-only "$package"
    mv "$new/archives" "$directory"
    rm -r "$new"
fi >&2
echo "$directory"
