#!/usr/bin/env bash
# Installs the programs from this repository's git URL, runs them outside the checkout, and builds a crate that has the
# SDK as a git dependency. It uses the committed HEAD, and builds without optimisation to save time.
#
#   cluster/tests/install/from-git.sh
set -euo pipefail
repository=$(git -C "$(dirname "$0")" rev-parse --show-toplevel)
commit=$(git -C "$repository" rev-parse HEAD)
source=(--git "file://$repository" --rev "$commit")
export CARGO_TARGET_DIR=${XDG_CACHE_HOME:-$HOME/.cache}/flux-install-target CARGO_PROFILE_DEV_DEBUG=false
# Only a build without debug assertions records its commit.
export CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false
unset FLUX_COMMIT
# Cargo assumes that a git checkout never changes, so it would reuse libraries that were built from an earlier commit.
cargo clean --quiet --workspace --manifest-path "$repository/Cargo.toml"

work=$(mktemp -d)
trap 'cd "$work"; bin/cluster down >/dev/null 2>&1 || true; rm -rf "$work"' EXIT
cd "$work"
cargo install --quiet --debug --locked --root . "${source[@]}" cluster registry-node balancer
cargo install --quiet --debug --locked --root . "${source[@]}" flux --features cli
for program in cluster registry-node balancer registryctl; do
    "bin/$program" --version | grep -F "(${commit:0:7}"
done

# Without cargo on the path, and far from any checkout.
PATH=/usr/bin:/bin bin/cluster up --detach --free-ports
field() { bin/cluster status -o json | python3 -c "import json, sys; print(json.load(sys.stdin)$1)"; }
curl -fsS "$(field '["balancers"][0]["http"]')" | grep '"instance"'

cargo new --quiet --vcs none user
cd user
cargo add --quiet "${source[@]}" flux
cargo add --quiet anyhow tokio --features tokio/macros,tokio/rt-multi-thread
cat >src/main.rs <<'END'
#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let client = flux::Client::from_env()?;
    println!("{} instances", client.list(Some("hello")).await?.value.len());
    Ok(())
}
END
REGISTRY_URL=$(cd .. && field '["nodes"][0]["rest"]') cargo run --quiet | grep -x '3 instances'
