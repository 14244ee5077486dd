# shellcheck shell=bash disable=SC2154
# Every suite but `release`.

# A run compiles the code in one profile. If a suite needs `checked`, the others share that build.
if selected "${checked[@]}"; then
    profile=checked
    tests=(cargo test --workspace --profile checked --features "system-tests,cluster/examples")
else
    profile=debug
    tests=(cargo test --workspace)
fi
bin=$CARGO_TARGET_DIR/$profile
packages=$logs/package-$profile

dependency_policy() {
    PATH=$(.ci/need --conda cargo-deny=0.19.0):$PATH
    cargo-deny check --hide-inclusion-graph bans licenses sources
    if timeout 60 cargo-deny fetch db; then
        cargo-deny check --hide-inclusion-graph --disable-fetch advisories
        echo "advisories: checked"
    else
        echo "advisories: NOT CHECKED, because their database cannot be fetched; run \`cargo deny check advisories\` with network access"
    fi
}

# Checks every file that is named *.sh or has a shell's #! line.
shell_scripts() {
    { git ls-files '*.sh' && git grep -lIE '^#! ?/\S*/(env )?(ba)?sh\b' -- ':!*.rs' ':!*.md' ':!*.py'; } | sort -u |
        xargs shellcheck --external-sources
}

# The fuzzers are outside the workspace, and only the release suite builds them.
fuzz_lock_files() {
    local manifest
    for manifest in */fuzz/Cargo.toml; do cargo tree --locked --depth 0 --manifest-path "$manifest"; done
}

short_fault_runs() {
    fault_runs "$bin/jepsen" 20 <<'END'
partition 2 3
disks 6 3
END
}

workflows() { "$(.ci/need --conda actionlint=1.7.12)/actionlint"; }

rust_linters() { { cargo fmt --version && cargo clippy --version; } || rustup component add rustfmt clippy; }

quick_linters() {
    selected lint || return 0
    step "install rustfmt and Clippy" rust_linters
    step "rustfmt" cargo fmt --all --check
    step "shellcheck" shell_scripts
    step "ruff and mypy" .ci/lint-python
    step "actionlint" workflows
    step "dependency policy" dependency_policy
    step "lock files of the fuzzers" fuzz_lock_files
    step "systemd units, alert rules and compose file" cluster/tests/install/validate.sh
    step "the manual" .ci/book
    step "selection of suites" .ci/test
}

# Cargo builds the programs for the integration tests. The unit tests are built while the first suites run.
programs() {
    if selected tests "${slow[@]}" "${long[@]}"; then step "programs and integration tests" "${tests[@]}" --test it --no-run; fi
    if selected systemd install acceptance frameworks; then
        step "package" cluster/deploy/package "--$profile" --no-build "$packages"
    fi
}

cpu_bound_steps() {
    use_idle_time
    if selected tests system; then step "build of the other tests" "${tests[@]}" --no-run; fi
    if selected lint; then
        step "clippy" cargo lint
        # The workspace turns on the SDK's injected bugs, which an application leaves off.
        step "the SDK compiles with its default features" cargo check -p flux
        # With examples and all features, rustdoc reuses the dependencies that clippy has just checked.
        step "rustdoc" env RUSTDOCFLAGS="-D warnings" \
            cargo doc --workspace --all-features --lib --examples --bin jepsen --bin registryctl --no-deps --quiet
    fi
    if selected tests && [[ $profile == checked ]]; then
        # With the examples, the dependencies have the features that clippy has just checked.
        step "the quick tier compiles without the system tier" cargo check --workspace --tests --features cluster/examples
    fi
    # The release suite runs all of `cargo sim`, which also checks that every kind of event occurs.
    if selected simulation; then
        step "simulation, 250 seeds" cargo sim --seeds 250
        step "simulation, 40 sites" cargo sim --site --seeds 40
    fi
}

# script_suite DIRECTORY DESCRIPTION: the suite has the directory's name.
script_suite() {
    if selected "${1##*/}"; then step "$2" "$1/run.sh" "$bin/cluster"; fi
}

suites_on_loopback() {
    script_suite cluster/tests/external/lifecycle "Python gRPC client and curl against the registry"
    script_suite cluster/tests/external/describe "Schemathesis and grpcurl"
    script_suite cluster/tests/external/languages "examples in Go, Python, Node.js and Java"
    script_suite cluster/tests/external/interop "curl, h2load, gRPC and Chromium through a balancer"
    script_suite cluster/tests/external/edge "oauth2-proxy, PostgreSQL, Redis and Chromium through two balancers"
    script_suite cluster/tests/external/clients "Prometheus, DNS, Consul and Eureka clients"
    script_suite cluster/tests/external/ui "web interfaces in Chromium, ESLint and tsc"
    if selected tests system; then
        if [[ $profile == checked ]]; then step "Pebble" cluster/testkit/scripts/pebble.sh --install; fi
        step "${tests[*]}" "${tests[@]}" --no-fail-fast
    fi
}

# Most of these steps have network namespaces of their own. The others take random free ports.
suites_on_own_networks() {
    if selected faults; then
        step "fault runs of 20 s" short_fault_runs
        step "fault run with TLS and tokens" "$bin/jepsen" run --secure --profile processes --seed 4 --time-limit-s 20 --tries 3
        # In these two seeds, the balancers and then one host's supervisor lose the registry, and a balancer is upgraded.
        step "two sites under random commands and faults" "$bin/jepsen" site --from 20 --seeds 2 --jobs 2 --time-limit-s 30 --tries 3
        step "keys and locks under faults" "$bin/jepsen" run --keys --script isolated-leader --tries 3
        step "20 power cuts" "$bin/jepsen" power-cuts --cycles 20 --seed 1
    fi
    if selected systemd; then
        step "hosts with systemd, OpenSSH and keepalived" cluster/tests/install/systemd.sh "$packages"
    fi
    if selected docker; then
        step "deploys of containers with Docker" cluster/tests/external/containers/run.sh "$bin/cluster" \
            deploys leftovers foreign_volumes moved_volumes network_aliases internal_networks
    fi
    if selected install; then
        step "installation on scratch machines" cluster/tests/install/run.sh "$packages"
    fi
    if selected frameworks; then
        step "Rails, Spring Boot, Next.js and Podman on Debian 13" cluster/tests/frameworks/run.sh "$packages"
    fi
    if selected containers; then
        step "containers and the image" cluster/tests/external/containers/run.sh "$bin/cluster"
    fi
}

in_lane programs
quick_linters
wait_for_lanes

in_lane cpu_bound_steps
in_lane suites_on_loopback
in_lane suites_on_own_networks
wait_for_lanes

if selected acceptance; then
    # These check times, so they have the machine to themselves.
    step "Django, Celery and Express on three hosts" cluster/tests/acceptance/run.sh "$packages"
    step "a floating address on two networks" cluster/tests/install/systemd.sh "$packages" two_networks.py
    step "set-up from one computer" cluster/tests/install/systemd.sh "$packages" one_computer.py
    step "Miniflux from one site file" cluster/tests/install/systemd.sh "$packages" site_file.py
fi
