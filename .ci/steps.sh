# shellcheck shell=bash
# Runs the steps of .ci/run. Each step has a log, which is printed if the step fails.

logs=$(mktemp -d)
# The process group of each lane that has not been waited for.
lanes=()
# Holds the name of the running step. Each lane has a file of its own.
running=$logs/main.running

cleanup() {
    local lane file
    for file in "$logs"/*.running; do
        [[ ! -e $file ]] || echo "[$SECONDS s] interrupted: $(<"$file")"
    done
    for lane in "${lanes[@]}"; do kill -- "-$lane" 2>/dev/null || true; done
    # The logs above are long, so the end repeats what has failed.
    [[ ! -e $logs/failed ]] || cat "$logs/failed"
    rm -rf "$logs"
}
trap cleanup EXIT

# step NAME COMMAND...: runs the command or function and prints its duration. Ends its lane if it fails.
step() {
    local name=$1 log status TIMEFORMAT='%0R s (CPU: %0U s user, %0S s system)'
    shift
    # After a failure, the other lanes finish their steps, which then remove their machines and mounts themselves.
    if [[ -e $logs/failed ]]; then wait_for_lanes && exit 1; fi
    log=$(mktemp -p "$logs")
    echo "[$SECONDS s] started: $name"
    echo "$name" >"$running"
    # In `command || ...`, bash would ignore failures inside a function.
    set +e
    { time { (set -e && "$@") >"$log" 2>&1 </dev/null; }; } 2>"$log.time"
    status=$?
    set -e
    rm "$running"
    if ((status != 0)); then
        cat "$log"
        echo "[$SECONDS s] FAILED with exit code $status: $name"
        { echo "Failed: $name" && { grep -m 10 -A 12 ' panicked at ' "$log" || tail -n 40 "$log"; }; } >>"$logs/failed"
        wait_for_lanes
        exit "$status"
    fi
    grep -E '^(test result|simulation|injected bugs|advisories|systemd):' "$log" || true
    echo "[$SECONDS s] passed in $(<"$log.time"): $name"
}

# in_lane FUNCTION: runs the function's steps beside those that follow.
in_lane() {
    # A process group of its own lets `cleanup` end every child. A new session would get its own CPU share.
    set -m
    run_lane "$1" </dev/null &
    lanes+=($!)
    set +m
}

run_lane() {
    lanes=()
    running=$logs/$1.running
    "$1"
}

# Gives the rest of this lane idle priority. Tests and fault runs mostly wait, so CPU-bound steps can use the idle time
# without disturbing their timeouts.
use_idle_time() { chrt --idle --pid 0 "$BASHPID"; }

# Waits for every lane, and ends the run if one failed.
wait_for_lanes() {
    local lane status=0
    for lane in "${lanes[@]}"; do wait "$lane" || status=$?; done
    lanes=()
    ((status == 0)) || exit "$status"
}

# ignored_tests ARGUMENT...: runs the long system tests that match. Cargo alone would pass if none did.
ignored_tests() {
    cargo system-test --test it -- --ignored "$@" --list | grep ': test$' || { echo "no test matches: $*" && return 1; }
    cargo system-test --test it -- --ignored "$@"
}

# fault_runs JEPSEN SECONDS: one fault run for each input line "PROFILE SEED NODES", two at a time.
fault_runs() {
    # shellcheck disable=SC2016
    xargs -P 2 -n 3 bash -o pipefail -c \
        '"$0" run --time-limit-s "$1" --profile "$2" --seed "$3" --nodes "$4" --tries 3 2>&1 | sed "s/^/$2: /"' "$1" "$2"
}
