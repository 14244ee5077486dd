#!/usr/bin/env bash
# Lints and type-checks both web pages and the Node.js example, and drives Chromium through the pages against real clusters.
#
#   cluster/tests/external/ui/run.sh PATH/TO/cluster [PLAYWRIGHT_ARGUMENT...]
#   cluster/tests/external/ui/run.sh PATH/TO/cluster --benchmark
#
# Playwright arguments, such as `-g drain`, select tests and skip the static checks. With SCREENSHOTS=DIR, each view
# that is checked for accessibility is also saved to DIR. Installs missing tools with apt-get, which needs root, and
# npm packages into a cached directory outside the checkout.
set -euo pipefail
usage='[--benchmark | PLAYWRIGHT_ARGUMENT...]'
# shellcheck source=cluster/testkit/scripts/testkit.sh
source "$(dirname "$0")/../../../testkit/scripts/testkit.sh"
shift

need chromium:chromium

make_work

packages=${XDG_CACHE_HOME:-$HOME/.cache}/flux-ui-$(sha256sum <"$here/package-lock.json" | cut -c1-16)
# Install under a temporary name, so that an incomplete directory is never used.
if [[ ! -d $packages ]]; then
  mkdir -p "$packages.$$"
  cp "$here"/package{,-lock}.json "$packages.$$"
  (cd "$packages.$$" && timeout 300 npm ci --ignore-scripts --no-audit --no-fund --loglevel error)
  mv -T "$packages.$$" "$packages" 2>/dev/null || rm -rf "$packages.$$"
fi

# Node.js looks for packages beside the importing file, so the tools run on a copy of the sources.
example=flux/examples/languages/service.mjs
(cd "$checkout" && cp -r --parents registry-node/ui cluster/tests/external/ui balancer/src/admin "$example" "$work")
ln -s "$packages/node_modules" "$work/node_modules"
[[ -z ${SCREENSHOTS:-} ]] || SCREENSHOTS=$(realpath -m "$SCREENSHOTS")
cd "$work"
tests=cluster/tests/external/ui
CHROMIUM=$(command -v chromium)
export CHROMIUM CLUSTER=$cluster PATH=$work/node_modules/.bin:$PATH

if [[ ${1:-} == --benchmark ]]; then
  node "$tests/benchmark.js"
  exit
fi
if (($# == 0)); then
  tsc --project "$tests/tsconfig.json" &
  types=$!
  eslint --config "$tests/eslint.config.js" --max-warnings 0 registry-node balancer "$tests" "$example"
  tsc --allowJs --checkJs --noEmit --strict --skipLibCheck --target es2023 --lib es2023 --types node --module nodenext "$example"
  wait "$types"
fi
playwright test --config "$tests/playwright.config.js" "$@"
