# shellcheck shell=bash
# Chooses the suites that a change can affect. Every function prints the names of suites.

always=(lint tests)
scripts=(lifecycle interop edge ui describe clients languages)
# These suites need the optimised nodes of the `checked` profile.
checked=(system simulation faults "${scripts[@]}")
slow=("${checked[@]}" systemd docker)
# Each of these takes so long that a run has time for only one, and only without the suites of the `checked` profile.
long=(install containers acceptance frameworks)

# suites_of_path PATH: the first matching pattern decides, and an unknown path selects everything.
suites_of_path() {
    case $1 in
        Cargo.* | */Cargo.toml) echo "${slow[@]}" ;;
        # These suites take configurations and commands from the pages.
        docs/reference/dns.md | docs/reference/routes.md) echo clients ;;
        docs/guides/state.md | docs/guides/from-compose.md) echo systemd ;;
        README.md | docs/guides/run-*.md | docs/reference/manual-operation.md) echo system ;;
        docs/* | */README.md | CHANGELOG.md | LICENSE) ;;
        # The linters, the quick tests and the release suite cover these.
        balancer/fuzz/* | registry-node/fuzz/* | proto/tests/* | .github/* | .ci/release | cluster/tests/starved/*) ;;
        cluster/tests/acceptance/upgrade.py | cluster/tests/acceptance/released-package.sh | cluster/tests/external/dashboard/*) ;;
        cluster/tests/install/two_networks.py | cluster/tests/install/one_computer.py | cluster/tests/install/site_file.py) echo acceptance ;;
        cluster/tests/install/*) echo systemd docker install ;;
        cluster/tests/acceptance/*) echo acceptance ;;
        cluster/tests/frameworks/*) echo frameworks ;;
        cluster/tests/external/containers/*) echo docker containers ;;
        cluster/tests/external/*)
            local name=${1#cluster/tests/external/}
            if [[ " ${scripts[*]} " == *" ${name%%/*} "* ]]; then echo "${name%%/*}"; else echo "${slow[@]}"; fi
            ;;
        */tests/it/* | cluster/bench/*) echo system ;;
        cluster/deploy/container/*) echo system clients systemd docker containers ;;
        cluster/deploy/*) echo system clients systemd ;;
        flux/ctl/supervisor/src/container*) echo "${checked[@]}" systemd docker containers ;;
        # The supervisor and the host's tools run as root, and use the other packages of registryctl.
        flux/ctl/*) echo "${checked[@]}" systemd docker ;;
        flux/examples/languages/*) echo languages ui ;;
        flux/examples/* | cluster/examples/*) echo system ;;
        jepsen-tests/key-checker/*) echo system simulation faults ;;
        jepsen-tests/sim/*) echo simulation ;;
        jepsen-tests/*) echo system faults ;;
        registry-node/ui/*) echo ui ;;
        # The units start, reload and upgrade the balancer, and the supervisor depends on the SDK.
        balancer/* | flux/client/* | flux/src/*) echo "${checked[@]}" systemd ;;
        cluster/src/* | registry-node/src/* | registry-node/formats/*) echo "${checked[@]}" ;;
        *) echo "${slow[@]}" ;;
    esac
}

# within_time_limit SUITE...: the suites, without the long ones if they do not fit. Standard error names those.
within_time_limit() {
    local suite short=() wanted_long=() has_checked=false
    for suite in $(printf '%s\n' "$@" | sort -u); do
        if [[ " ${long[*]} " == *" $suite "* ]]; then
            wanted_long+=("$suite")
        else
            short+=("$suite")
            [[ " ${checked[*]} " != *" $suite "* ]] || has_checked=true
        fi
    done
    echo "${short[@]}"
    if [[ ${#wanted_long[@]} == 1 && $has_checked == false ]]; then
        echo "${wanted_long[@]}"
    elif ((${#wanted_long[@]} > 0)); then
        echo "Left out to save time, although the changes affect them: ${wanted_long[*]}" >&2
    fi
}

# suites_since COMMIT: for the differences between COMMIT and the working tree, or everything if COMMIT is unknown.
suites_since() {
    local paths path suites
    echo "${always[@]}"
    if paths=$(git diff --name-only --no-renames "$1^{commit}" -- 2>/dev/null && git ls-files --others --exclude-standard); then
        read -ra suites < <(while read -r path; do [[ -z $path ]] || suites_of_path "$path"; done <<<"$paths" | xargs)
        within_time_limit "${suites[@]}"
    else
        echo "${slow[@]}"
    fi
}
