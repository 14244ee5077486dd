# shellcheck shell=bash
# Chooses the suites that a change can affect. Every function prints the names of suites.

always=(lint tests)
scripts=(lifecycle interop edge ui describe clients languages)
slow=(system simulation faults "${scripts[@]}")

# suites_of_path PATH: the first matching pattern decides, and an unknown path selects everything.
suites_of_path() {
    case $1 in
        Cargo.* | */Cargo.toml) echo "${slow[@]}" ;;
        # That suite takes configurations from these pages.
        docs/reference/dns.md | docs/reference/routes.md) echo clients ;;
        docs/* | README.md | */README.md | LICENSE) ;;
        # The linters, the quick tests and the release suite cover these.
        balancer/fuzz/* | registry-node/fuzz/* | flux/tests/* | proto/tests/* | cluster/bench/*) ;;
        cluster/tests/install/* | cluster/tests/acceptance/* | cluster/tests/external/containers/* | cluster/tests/external/dashboard/*) ;;
        cluster/tests/external/*)
            local name=${1#cluster/tests/external/}
            if [[ " ${scripts[*]} " == *" ${name%%/*} "* ]]; then echo "${name%%/*}"; else echo "${slow[@]}"; fi
            ;;
        */tests/it/*) echo system ;;
        cluster/deploy/*) echo system clients ;;
        flux/examples/languages/*) echo languages ui ;;
        jepsen-tests/key-checker/*) echo system simulation faults ;;
        jepsen-tests/*) echo system faults ;;
        registry-node/sim/*) echo simulation ;;
        registry-node/ui/*) echo ui ;;
        # The simulation contains none of these.
        balancer/* | cluster/src/* | flux/client/* | flux/ctl/* | flux/src/* | registry-node/src/* | registry-node/formats/*)
            echo system faults "${scripts[@]}"
            ;;
        *) echo "${slow[@]}" ;;
    esac
}

# suites_since COMMIT: for the differences between COMMIT and the working tree, or everything if COMMIT is unknown.
suites_since() {
    local paths path
    echo "${always[@]}"
    if paths=$(git diff --name-only --no-renames "$1^{commit}" -- 2>/dev/null && git ls-files --others --exclude-standard); then
        while read -r path; do [[ -z $path ]] || suites_of_path "$path"; done <<<"$paths"
    else
        echo "${slow[@]}"
    fi
}
