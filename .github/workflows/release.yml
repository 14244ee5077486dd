name: Release

on:
  push:
    tags: ["v*"]
  # A trial run builds the packages as artifacts, and publishes nothing.
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 300
    container:
      # A package needs a C library at least as new as that of its build, so this is the oldest supported Debian.
      image: rust:1.100-bookworm
      # Docker's default filter blocks io_uring, which the training must reach.
      options: --init --security-opt seccomp=unconfined
    steps:
      - uses: actions/checkout@v5
      - run: git config --system --add safe.directory "$PWD"
      - run: .ci/release build "$GITHUB_REF_NAME" target/package
        if: github.event_name == 'push'
      - run: .ci/release trial target/package
        if: github.event_name == 'workflow_dispatch'
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.architecture }}
          path: target/package
          if-no-files-found: error

  publish:
    needs: build
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v7
        with:
          path: target
      - run: .ci/release publish "$GITHUB_REF_NAME" target/amd64 target/arm64
        env:
          GH_TOKEN: ${{ github.token }}
