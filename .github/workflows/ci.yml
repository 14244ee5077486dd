name: CI

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    # Each run builds from nothing, and the runners of a private repository have two virtual CPUs.
    timeout-minutes: 300
    container:
      image: rust:1.100-bookworm
      # The tests create namespaces and loop devices, boot systemd, and need an init process that reaps orphans.
      options: --privileged --init --cgroupns=host
      # Their overlay mounts cannot be on the container's own overlay.
      volumes: [/dev:/dev, /tmp]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - uses: actions/setup-python@v6
        with: { python-version: "3.15" }
      - uses: actions/setup-go@v6
        with: { go-version: "1.27", cache: false }
      - uses: actions/setup-node@v6
        with: { node-version: "26" }
      - uses: actions/setup-java@v5
        with: { distribution: temurin, java-version: "25" }
      - run: git config --system --add safe.directory "$PWD"
      - run: .ci/run
        env:
          # A push has no base, and runs every suite that a change can select.
          CI_BASE: ${{ github.event.pull_request.base.sha }}
