# shellcheck shell=bash disable=SC2154
# The checks for every change. They share the build of `cargo system-test`.

bin=$CARGO_TARGET_DIR/checked

dependency_policy() {
    PATH=$(.ci/need --conda cargo-deny=0.19.0):$PATH
    cargo-deny check --hide-inclusion-graph bans licenses sources
}

cpu_bound_steps() {
    step "test build" cargo system-test --no-run
    # This is `cargo lint` on the tests' profile, which has already run the build scripts.
    step "clippy" cargo clippy --profile checked --workspace --all-targets --all-features -- -D warnings
    # With examples and all features, rustdoc reuses the dependencies that clippy has just checked.
    step "rustdoc" env RUSTDOCFLAGS="-D warnings" \
        cargo doc --profile checked --workspace --all-features --lib --examples --bin jepsen --bin registryctl --no-deps --quiet
    # The full tier runs the other half of `cargo sim`.
    step "simulation, 1,000 seeds" cargo sim --seeds 1000
    step "injected bugs in the simulation" cargo planted
}

# Each input line is "BUG RULES ARGS...": the fault run must report a violation of one of the rules, on its only try.
injected_bugs() {
    # shellcheck disable=SC2016
    xargs -P 2 -L 1 bash -o pipefail -c \
        'FLUX_SABOTAGE=$1 "$0" "${@:3}" --expect-violation "$2" 2>&1 | sed "s/^/$1: /"' "$bin/jepsen" <<'END'
no-grace D1,E5 run --time-limit-s 10
skip-fdatasync D1 power-cuts --cycles 2 --nodes 1
applied-index-apart D1 power-cuts --cycles 20
resume-at-r W1 run --time-limit-s 5
read-without-quorum S2 run --script isolated-leader
no-dedupe S5,S8 run --script lost-responses
post-retried B8 proxy --act lose-backend --rate 300 --time-limit-s 10
early-drain-ack P1 deploys --time-limit-s 1
drain-ignores-budget P2 deploys --time-limit-s 1
stop-before-record P3 deploys --time-limit-s 1
deploy-ends-early P4 deploys --time-limit-s 1
END
}

# Checks every file that is named *.sh or has a shell's #! line.
shell_scripts() {
    { git ls-files '*.sh' && git grep -lIE '^#! ?/\S*/(env )?(ba)?sh\b' -- ':!*.rs' ':!*.md' ':!*.py'; } | sort -u |
        xargs shellcheck --external-sources
}

short_fault_runs() {
    fault_runs "$bin/jepsen" 20 <<'END'
partition 2 3
disks 6 3
END
}

step "rustfmt" cargo fmt --all --check
step "shellcheck" shell_scripts
step "ruff and mypy" .ci/lint-python
step "dependency policy" dependency_policy
step "systemd units, alert rules and compose file" cluster/tests/install/validate.sh
step "the manual" .ci/book
step "Pebble" cluster/testkit/scripts/pebble.sh --install
# The scripts need only the programs, so they can run while the tests compile. With `--examples`, the dependencies
# have the same features as in the tests.
step "program build" cargo build --workspace --profile checked --features system-tests --bins --examples

in_background cpu_bound_steps

step "injected bugs in real processes" injected_bugs
step "Python gRPC client and curl against the registry" registry-node/tests/lifecycle/run.sh "$bin/cluster"
step "curl, h2load, gRPC and Chromium through a balancer" balancer/tests/interop/run.sh "$bin/cluster"
step "oauth2-proxy, PostgreSQL, Redis and Chromium through two balancers" balancer/tests/edge/run.sh "$bin/cluster"
step "web interfaces in Chromium, ESLint and tsc" registry-node/tests/ui/run.sh "$bin/cluster"
step "Schemathesis and grpcurl" registry-node/tests/describe/run.sh "$bin/cluster"
step "Prometheus, DNS, Consul and Eureka clients" registry-node/tests/clients/run.sh "$bin/cluster"
step "examples in Go, Python, Node.js and Java" flux/examples/languages/run.sh "$bin/cluster"
step "fault runs of 20 s" short_fault_runs
step "fault run with TLS and tokens" "$bin/jepsen" run --secure --profile processes --seed 4 --time-limit-s 20 --tries 3
step "deploy barriers under faults" "$bin/jepsen" deploys --time-limit-s 15 --tries 3
step "20 power cuts" "$bin/jepsen" power-cuts --cycles 20 --seed 1
# This is `cargo test --workspace` with the system tests. CORRUPTION_CASES raises the number of single storage faults above the default.
step "tests" env CORRUPTION_CASES=1500 cargo system-test
