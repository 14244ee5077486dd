#!/usr/bin/env bash
# Runs Docker Compose, whose `config` command needs no Docker engine. Debian 12 has only version 1.
set -euo pipefail
! docker compose version >/dev/null 2>&1 || exec docker compose "$@"
bin=$("$(dirname "$0")/../../../.ci/need" --conda docker-compose=5.5.1)
exec "$bin/docker-compose" "$@"
