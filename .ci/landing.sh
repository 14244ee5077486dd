# shellcheck shell=bash disable=SC2154
# The checks for every change. They share the build of `cargo test`.

bin=$CARGO_TARGET_DIR/debug

dependency_policy() {
    PATH=$(.ci/need --conda cargo-deny=0.19.0):$PATH
    cargo-deny check --hide-inclusion-graph bans licenses sources
}

cpu_bound_steps() {
    step "clippy" cargo lint
    # With examples and all features, rustdoc reuses the dependencies that clippy has just checked.
    step "rustdoc" env RUSTDOCFLAGS="-D warnings" \
        cargo doc --workspace --all-features --lib --examples --bin jepsen --bin registryctl --no-deps --quiet
    step "simulation, 2,000 seeds" cargo sim
    step "injected bugs in the simulation" cargo planted
}

# injected BUG RULES ARGS...: the fault run must report a violation of one of the rules.
injected() {
    FLUX_SABOTAGE=$1 "$bin/jepsen" "${@:3}" --expect-violation "$2"
}

injected_bugs() {
    injected skip-fdatasync D1 power-cuts --cycles 2 --nodes 1
    injected applied-index-apart D1 power-cuts --cycles 20
    injected resume-at-r W1 run --time-limit-s 5
    injected no-grace D1,E5 run --time-limit-s 10
    injected read-without-quorum S2 run --time-limit-s 12 --tries 3
    # With this seed, the leader's responses are lost for 3 s. A registration is not always in flight then.
    injected no-dedupe S5,S8 run --profile clients --seed 388 --time-limit-s 3 --tries 5
    injected post-retried B8 proxy --act lose-backend --rate 300 --time-limit-s 10
    injected early-drain-ack P1 deploys --time-limit-s 3 --tries 3
    injected drain-ignores-budget P2 deploys --time-limit-s 3 --tries 3
}

short_fault_runs() {
    fault_runs "$bin/jepsen" 20 <<'END'
partition 2 3
disks 6 3
END
}

step "rustfmt" cargo fmt --all --check
step "shellcheck" shellcheck --external-sources .ci/run .ci/*.sh .ci/{lint-python,need,python-env} \
    cluster/tests/install/*.sh cluster/deploy/{package,debian/*,container/setup,systemd/first-start} \
    registry-node/tests/{ui,describe,clients}/run.sh flux/examples/languages/run.sh
step "ruff and mypy" .ci/lint-python
step "dependency policy" dependency_policy
step "systemd units, alert rules and compose file" cluster/tests/install/validate.sh
step "test build" cargo test --workspace --no-run

in_background cpu_bound_steps

# CORRUPTION_CASES raises the number of single storage faults above the default.
step "tests" env CORRUPTION_CASES=1500 cargo test --workspace
step "injected bugs in real processes" injected_bugs
step "Python gRPC client and curl against the registry" registry-node/tests/lifecycle/run.sh "$bin/cluster"
step "curl, h2load, gRPC and Chromium through a balancer" balancer/tests/interop/run.sh "$bin/cluster"
step "web interfaces in Chromium, ESLint and tsc" registry-node/tests/ui/run.sh "$bin/cluster"
step "Schemathesis and grpcurl" registry-node/tests/describe/run.sh "$bin/cluster"
step "Prometheus, DNS, Consul and Eureka clients" registry-node/tests/clients/run.sh "$bin/cluster"
step "examples in Go, Python, Node.js and Java" flux/examples/languages/run.sh "$bin/cluster"
step "fault runs of 20 s" short_fault_runs
step "fault run with TLS and tokens" "$bin/jepsen" run --secure --profile processes --seed 4 --time-limit-s 20 --tries 3
step "deploy barriers under faults" "$bin/jepsen" deploys --time-limit-s 15 --tries 3
step "20 power cuts" "$bin/jepsen" power-cuts --cycles 20 --seed 1
