# shellcheck shell=bash disable=SC2154
# Every suite but `release`. The quick tests run unoptimised. The `checked` profile builds and runs only what they leave out.

bin=$CARGO_TARGET_DIR/checked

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

# The only unit tests of the system tier are those of registry-core. With `cluster` and these features, its dependencies
# are those of `cargo system-test`, and are not built again.
units=(--lib -p registry-core -p cluster)
system_units=(test "${units[@]}" --profile checked --features "system-tests,balancer/system-tests,registry-node/system-tests")

checked_build() {
    if selected system faults "${scripts[@]}"; then step "checked build" cargo system-test --test it --no-run; fi
    if selected system; then step "checked build of the consensus tests" cargo "${system_units[@]}" --no-run; fi
    if selected simulation; then step "checked build of the simulation" cargo system-test --test sim --no-run; fi
}

list_quick_tests() {
    test_names test --workspace --test it -- >"$logs/quick-it"
    test_names test "${units[@]}" -- >"$logs/quick-units"
}

# tests_beyond LIST CARGO_ARGUMENT...: runs the command's tests, apart from those in the file LIST.
tests_beyond() {
    touch "$1"
    test_names "${@:2}" -- | comm -13 "$1" - | grep . | xargs cargo "${@:2}" -- --exact
}

system_tests() {
    if git grep -l 'feature = "system-tests"' -- '*.rs' ':!*/tests/it/*' ':!registry-node/core/src'; then
        echo "the system tests in these files would not run; add their package to \`units\` in .ci/landing.sh"
        return 1
    fi
    tests_beyond "$logs/quick-units" "${system_units[@]}"
    # This raises the number of single storage faults above the default.
    CORRUPTION_CASES=1500 tests_beyond "$logs/quick-it" system-test --test it
}

cpu_bound_steps() {
    if selected lint; then
        step "clippy" cargo lint
        # With examples and all features, rustdoc reuses the dependencies that clippy has just checked.
        step "rustdoc" env RUSTDOCFLAGS="-D warnings" \
            cargo doc --workspace --all-features --lib --examples --bin jepsen --bin registryctl --no-deps --quiet
    fi
    # The release suite runs the other half of `cargo sim`.
    if selected simulation; then step "simulation, 1,000 seeds" cargo sim --seeds 1000; fi
}

# script_suite DIRECTORY DESCRIPTION: the suite has the directory's name.
script_suite() {
    if selected "${1##*/}"; then step "$2" "$1/run.sh" "$bin/cluster"; fi
}

if selected lint; then
    step "rustfmt" cargo fmt --all --check
    step "shellcheck" shell_scripts
    step "ruff and mypy" .ci/lint-python
    step "dependency policy" dependency_policy
    step "lock files of the fuzzers" fuzz_lock_files
    step "systemd units, alert rules and compose file" cluster/tests/install/validate.sh
    step "the manual" .ci/book
    step "selection of suites" .ci/test
fi

if selected tests; then
    step "test build" cargo test --workspace --no-run
    in_background checked_build
    step "cargo test --workspace" cargo test --workspace
    if selected system; then step "list of the quick tests" list_quick_tests; fi
    wait_for_background
else
    checked_build
fi
# The release suite needs this build too, because only it has kill points.
if selected systemd "${long[@]}" release; then step "unoptimised build" cargo build -p cluster --features dev; fi

in_background cpu_bound_steps

if selected system; then
    step "Pebble" cluster/testkit/scripts/pebble.sh --install
    step "system tests" system_tests
fi
script_suite cluster/tests/external/lifecycle "Python gRPC client and curl against the registry"
script_suite cluster/tests/external/interop "curl, h2load, gRPC and Chromium through a balancer"
script_suite cluster/tests/external/edge "oauth2-proxy, PostgreSQL, Redis and Chromium through two balancers"
script_suite cluster/tests/external/ui "web interfaces in Chromium, ESLint and tsc"
script_suite cluster/tests/external/describe "Schemathesis and grpcurl"
script_suite cluster/tests/external/clients "Prometheus, DNS, Consul and Eureka clients"
script_suite flux/examples/languages "examples in Go, Python, Node.js and Java"
if selected faults; then
    step "fault runs of 20 s" short_fault_runs
    step "fault run with TLS and tokens" "$bin/jepsen" run --secure --profile processes --seed 4 --time-limit-s 20 --tries 3
    # In these two seeds, the balancers and then the supervisors lose the registry.
    step "two sites under random commands and faults" "$bin/jepsen" site --from 20 --seeds 2 --jobs 2 --time-limit-s 30 --tries 3
    step "keys and locks under faults" "$bin/jepsen" run --keys --script isolated-leader --tries 3
    step "20 power cuts" "$bin/jepsen" power-cuts --cycles 20 --seed 1
fi
if selected systemd install acceptance frameworks; then
    step "unoptimised package" cluster/deploy/package --debug --no-build "$logs/package-debug"
fi
if selected systemd; then
    step "the installer and the supervisor on systemd" cluster/tests/install/systemd.sh "$logs/package-debug"
fi
if selected install; then
    step "installation on scratch machines" cluster/tests/install/run.sh "$logs/package-debug"
fi
if selected frameworks; then
    step "Rails, Spring Boot, Next.js and Podman on Debian 13" cluster/tests/frameworks/run.sh "$logs/package-debug"
fi
if selected containers; then
    step "containers and the image" cluster/tests/external/containers/run.sh "$CARGO_TARGET_DIR/debug/cluster"
fi
if selected acceptance; then
    # It checks times, so it has the machine to itself.
    wait_for_background
    step "Django, Celery and Express on three hosts" cluster/tests/acceptance/run.sh "$logs/package-debug"
fi
