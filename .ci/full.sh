# shellcheck shell=bash disable=SC2154
# The suite `release`: the long checks. They use the release profile exactly as the plain package does.

bin=$CARGO_TARGET_DIR/release
# A release has no kill points, so the tests on systemd run the commands that they kill from this build.
export DEBUG_CLUSTER=$CARGO_TARGET_DIR/debug/cluster

# Each day covers new seeds. Set SIM_FROM or SITE_FROM to repeat a run.
sim_seeds=12000
day=$(($(date +%s) / 86400))
sim_from=${SIM_FROM:-$((day * sim_seeds))}

# simulation FIRST_SEED COUNT [--site]
simulation() {
    step "simulation, $2 seeds from $1${3:+ with $3}" \
        cargo test --profile sim -p registry-sim --features system-tests --test sim -- --from "$1" --seeds "$2" "${@:3}"
}

long_cpu_bound_steps() {
    use_idle_time
    step "build of $release" build_release "$release"
    step "package of $release" cluster/tests/acceptance/released-package.sh "$release"
    step "type check for macOS" .ci/cross macos
    step "type check for aarch64" .ci/cross aarch64
    simulation 1 2000
    simulation "$sim_from" "$sim_seeds"
}

# With an even seed, nodes keep their whole logs. Ring partitions and removing two members need five nodes,
# and a partition into halves needs an even number.
long_fault_runs() {
    fault_runs "$bin/jepsen" 60 <<'END'
processes 1 3
partition 2 5
clients 3 3
links 4 3
clocks 5 3
disks 6 3
damage 7 3
members 8 5
operations 9 3
everything 10 4
END
}

key_fault_runs() {
    # shellcheck disable=SC2016
    xargs -P 2 -L 1 bash -o pipefail -c '"$0" run --keys --tries 3 --profile "$@" 2>&1 | sed "s/^/$1: /"' "$bin/jepsen" <<'END'
processes --seed 1 --secure
partition --seed 3 --nodes 5 --time-limit-s 60
clients --seed 2
clocks --seed 5
everything --seed 7 --time-limit-s 60
END
}

key_benchmarks() {
    PATH=$(cluster/bench/peers registry):$PATH
    "$bin/cluster" bench registry --only keys,store --rounds 15 --window-ms 500 --require-etcd --require-consul --check
}

# Each input line is "BUG RULES ARGS...": the fault run must report a violation of one of the rules, on its only try.
injected_bugs() {
    # shellcheck disable=SC2016
    xargs -P 2 -L 1 bash -o pipefail -c \
        'FLUX_SABOTAGE=$1 "$0" "${@:3}" --expect-violation "$2" 2>&1 | sed "s/^/$1: /"' "$CARGO_TARGET_DIR/checked/jepsen" <<'END'
no-grace D1,E5 run --time-limit-s 10
skip-fdatasync D1 power-cuts --cycles 2 --nodes 1
applied-index-apart D1 power-cuts --cycles 20
resume-at-r W1 run --time-limit-s 5
read-without-quorum S2 run --script isolated-leader
no-dedupe S5,S8 run --script lost-responses
post-retried Once site --preset proxy --time-limit-s 10
early-drain-ack True site --preset deploys --time-limit-s 10
drain-ignores-budget P2 site --preset deploys --time-limit-s 10
stop-before-record P3 site --seed 421 --time-limit-s 10
deploy-ends-early True site --seed 21 --time-limit-s 10
version-only-in-deploy True,Settled site --seed 14 --time-limit-s 20
expired-not-kept Served site --seed 1161 --time-limit-s 50
post-stream-ended Whole site --seed 21 --time-limit-s 10
uncounted-picks Served site --seed 21 --time-limit-s 10
post-retried Once site --seed 24 --time-limit-s 10
good-release-rejected Promoted site --seed 40 --time-limit-s 10
key-write-dropped Kept site --seed 40 --time-limit-s 10
allow-list-ignored Private site --seed 40 --time-limit-s 10
ready-copies-not-counted Diagnosed site --seed 40 --time-limit-s 10
stale-key-read V1 run --keys --script isolated-leader
keys-not-loaded V2 run --keys --time-limit-s 30
key-watch-skips-deletes V3 run --keys --script isolated-leader
fence-restarts V4 run --keys --script isolated-leader
no-session-grace V5 run --keys --profile operations --seed 9 --time-limit-s 30
END
}

# The last release, which is the only one that upgrades while it runs.
release=4983c8a

# build_release COMMIT: builds it once, unoptimised, and keeps only its executable and a program with its SDK.
build_release() {
    local dir=$cache/flux-$1
    [[ ! -x $dir/cluster ]] || return 0
    git cat-file -e "$1^{commit}" || { echo "commit $1 is missing: run git fetch --unshallow" && return 1; }
    rm -rf "$dir/src"
    mkdir -p "$dir/src"
    git archive "$1" | tar -x -C "$dir/src"
    (cd "$dir/src" && FLUX_COMMIT=$1 CARGO_TARGET_DIR=target cargo build --locked -p cluster --bin cluster --no-default-features)
    cp cluster/examples/manual.rs "$dir/src/flux/examples"
    printf '[[example]]\nname = "manual"\n' >>"$dir/src/flux/Cargo.toml"
    (cd "$dir/src" && CARGO_TARGET_DIR=target cargo build --locked -p flux --example manual)
    mv "$dir/src/target/debug/examples/manual" "$dir/manual"
    mv "$dir/src/target/debug/cluster" "$dir/cluster"
    rm -rf "$dir/src"
}

# Runs every section to its end. The figures mean something only on an idle machine.
benchmark_smoke_tests() {
    PATH=$(cluster/bench/peers registry):$PATH
    "$bin/cluster" bench registry --quick --require-etcd --require-consul
    local path
    path=$(cluster/bench/peers balancer):$PATH
    PATH=$path "$bin/cluster" bench balancer --rounds 1 --window-ms 100 --resting 1000 --require-peers
    "$bin/cluster" bench idle --services 2 --rounds 1 --seconds 1
    "$bin/cluster" bench routes --changes 10 --rounds 1
    "$bin/cluster" bench sick --only errors,hang --seconds 2 --warm-up-seconds 1 --recovery-seconds 1
}

step "install load generators" .ci/need wrk:wrk h2load:nghttp2-client
# The other suites have used the `checked` profile. These steps also build DEBUG_CLUSTER.
step "the quick tier, unoptimised" cargo test --workspace
step "the README's fault test, unoptimised" cargo quick-jepsen run --keys --tries 3
step "release build" cargo build --release -p cluster -p cluster-bench -p jepsen-tests

in_lane long_cpu_bound_steps

# The steps that depend on other programs come first, because they fail most often.
step "all adapter clients, and the comparison with Consul" cluster/tests/external/clients/run.sh "$bin/cluster" --all
step "benchmark smoke tests" benchmark_smoke_tests
step "two-minute certificates renew under load" ignored_tests acme::
step "backup and restore with every table at its limit" ignored_tests restore::sizes
CORRUPTION_CASES=1500 step "1,500 single storage faults" cargo system-test --test it corruption
# These two use the build of the previous step, because a release has no injected bugs.
step "injected bugs in real processes" injected_bugs
step "injected bugs in the simulation" cargo planted
step "Schemathesis, 100 cases for each operation" cluster/tests/external/describe/run.sh "$bin/cluster" "$day" 100
step "fuzzing the HTTP/1, ClientHello and htpasswd readers" balancer/fuzz/run 60
step "fuzzing the DNS, Consul and Eureka readers" registry-node/fuzz/run 20
step "packages" cluster/deploy/package --no-build "$logs/package"
step "both installation procedures and compose.yaml on scratch machines" cluster/tests/install/run.sh "$logs/package"
step "Rails, Spring Boot, Next.js and Podman on Debian 13" cluster/tests/frameworks/run.sh "$logs/package"
step "containers and the image, with a Docker daemon" cluster/tests/external/containers/run.sh "$bin/cluster"
step "dashboard queries against Prometheus" cluster/tests/external/dashboard/run.sh "$bin/cluster"
step "fault runs of 60 s" long_fault_runs
step "keys and locks under faults" key_fault_runs
for script in isolated-leader lost-responses; do
    step "scripted fault $script" "$bin/jepsen" run --script "$script" --tries 3
done
step "deploy barriers under faults" "$bin/jepsen" site --preset deploys --tries 3
step "twenty sites under random commands and faults" "$bin/jepsen" site --from "${SITE_FROM:-$((day * 20))}" --seeds 20 --jobs 3 --tries 3
step "deploys of good and broken releases, with kills in every phase" ignored_tests --test-threads 2 deploys::follow --skip mixed_versions
step "requests during restarts and kills" "$bin/jepsen" site --preset proxy --tries 3
step "securing a running cluster and rotating its CA" "$bin/jepsen" secure
step "120 power cuts" "$bin/jepsen" power-cuts --cycles 120 --seed 1
step "power cuts detect a dropped fsync" "$bin/jepsen" power-cuts --cycles 8 --seed 1 --nodes 1 --drop-syncs
step "a release has no injected bugs" env FLUX_SABOTAGE=skip-fdatasync "$bin/jepsen" power-cuts --cycles 2 --nodes 1
step "installation from a git URL" cluster/tests/install/from-git.sh

wait_for_lanes

step "upgrade from $release under load" "$bin/jepsen" upgrade --from "$cache/flux-$release/cluster"
RELEASED_PROGRAM=$cache/flux-$release/manual step "a program with the SDK of $release" ignored_tests sdk_program::
RELEASED_CLUSTER=$cache/flux-$release/cluster step "deploys during an upgrade from $release" ignored_tests mixed_versions::
step "upgrade of three hosts from the package of $release" cluster/tests/acceptance/run.sh "$logs/package" --upgrade-from "$release"
RELEASED_PACKAGES=$cache/flux-package-$release step "the firewall through an upgrade from $release" \
    cluster/tests/install/systemd.sh "$logs/package" closed_ports_site.py
# These check figures or allow no failed request, so they have the machine to themselves.
step "Django, Celery and Express on three hosts" cluster/tests/acceptance/run.sh "$logs/package"
step "a floating address on two networks" cluster/tests/install/systemd.sh "$logs/package" two_networks.py
step "set-up from one computer" cluster/tests/install/systemd.sh "$logs/package" one_computer.py
step "Miniflux from one site file" cluster/tests/install/systemd.sh "$logs/package" site_file.py
step "heartbeats and Alertmanager" cluster/tests/acceptance/run.sh "$logs/package" alarms
step "backup and rebuild with 100,000 instances" cluster/tests/acceptance/run.sh "$logs/package" backups.large_catalog
step "the training for profile-guided builds" "$bin/cluster" bench train
step "keys beside etcd and Consul, and a full key store" key_benchmarks
step "2,000 certificates" "$bin/cluster" bench certificates --check
step "deploys without a failed request" "$bin/cluster" bench deploys --rate 1000 --seconds 10 --answers 20000 --check
simulation 1 2000 --site
