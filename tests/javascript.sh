#!/usr/bin/env bash
# Lints the JavaScript files with Biome, and checks the types in their JSDoc comments with TypeScript. Both are pinned in tests/tools,
# installed once for each lock file, and kept outside the checkout.
set -euo pipefail
cd "$(dirname "$0")/.."
tools=${WEIR_TOOLS:-$HOME/.cache/weir-tools}/npm-$(sha256sum < tests/tools/package-lock.json | cut -c1-16)
if [ ! -e "$tools/complete" ]; then
  mkdir -p "$tools"
  cp tests/tools/package{,-lock}.json "$tools"
  (cd "$tools" && npm ci --ignore-scripts --no-audit --no-fund && touch complete)
fi
PATH=$tools/node_modules/.bin:$PATH

# It is older than the check.
exempt=(tests/real/nodes/clients/node/main.mjs)
mapfile -d '' files < <(git ls-files -z --cached --others --exclude-standard -- '*.js' '*.mjs' '*.cjs' "${exempt[@]/#/:!}")
biome lint --error-on-warnings --colors off "${files[@]}"
tsc --noEmit --allowJs --checkJs --strict --target es2023 --module preserve "${files[@]}"
