# shellcheck shell=bash disable=SC2154
# The profile-guided build of `package --pgo`. See docs/reference/package.md.

pgo=$target/pgo
host=$(rustc -vV | sed -n 's/^host: //p')

# Prints an llvm-profdata with the major version of rustc's LLVM. The format of profiles changes between versions.
find_profdata() {
    local major program
    major=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
    for program in "$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata" "llvm-profdata-$major" llvm-profdata; do
        if [[ $("$program" merge --version 2>/dev/null) == *"LLVM version $major."* ]]; then
            echo "$program"
            return
        fi
    done
    fail "llvm-profdata $major is missing: install llvm-$major, or run \`rustup component add llvm-tools\`"
}

check_pgo_tools() {
    profdata=$(find_profdata)
    command -v h2load >/dev/null || fail "h2load is missing: install nghttp2-client"
    compgen -G "$(rustc --print target-libdir)/libprofiler_builtins-*" >/dev/null ||
        fail "this rustc has no profiler runtime: install Rust with rustup"
}

# build_with LEVEL FLAG...: builds the release with these flags after the user's. LEVEL is the optimisation level of
# main.rs and of the link-time pass. The libraries are instrumented before that pass, so it does not affect their profile.
# Only flags may differ between the two builds: the settings of Cargo's profile are part of the symbol names.
build_with() {
    local flags=() command=(cargo rustc --locked --profile release-lto -p cluster --bin cluster --target-dir "$pgo")
    # With an explicit target, the flags do not apply to build scripts or macros.
    command+=(--target "$host" -- "-Copt-level=$1")
    # The few functions of main.rs differ between the levels, and so have no profile.
    command+=(-Cllvm-args=-no-pgo-warn-mismatch)
    read -ra flags -d '' <<<"${RUSTFLAGS:-}" || true
    [[ -z ${CARGO_ENCODED_RUSTFLAGS:-} ]] || flags=("$CARGO_ENCODED_RUSTFLAGS")
    flags+=("${@:2}")
    # This form allows spaces in a path.
    CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${flags[*]}") "${command[@]}"
}

# Builds $pgo/release/cluster. Cargo does not write that file, so it is never an instrumented or a plain build.
build_with_profile() {
    local built=$pgo/$host/release-lto/cluster file
    # The client of the training is unoptimised, and shares the build of `cargo cluster`.
    cargo build --locked -p cluster -p cluster-bench --features cluster/dev --bin cluster-bench
    build_with 0 -Cprofile-generate -Cdebuginfo=0

    rm -rf "$pgo/profiles"
    LLVM_PROFILE_FILE=$pgo/profiles/%p.profraw "$target/debug/cluster-bench" train --executable "$built" ||
        fail "the training failed. If the machine was busy, repeat the command: it reuses the first build"
    # A process creates its file when it starts, and fills it when it exits.
    for file in "$pgo"/profiles/*.profraw; do
        [[ -s $file ]] || fail "$file is empty or missing: a server was killed, or the disk is full"
    done
    # Cargo rebuilds every crate when this file changes. With a constant path, the new build replaces the old one.
    "$profdata" merge --output "$pgo/flux.profdata" "$pgo"/profiles/*.profraw
    rm -r "$pgo/profiles"

    build_with 3 "-Cprofile-use=$pgo/flux.profdata"
    # No other test runs this build.
    "$target/debug/cluster-bench" train --executable "$built" || fail "the optimised build failed the requests of the training"
    install -D "$built" "$pgo/release/cluster"
}
