#!/usr/bin/env bash
# Lints the shell scripts: the files that end in .sh, or that name a shell in their first line. A pinned ShellCheck is installed from
# conda-forge and kept outside the checkout. Without micromamba, or another installer in WEIR_CONDA, it takes the system's.
set -euo pipefail
cd "$(dirname "$0")/.."
version=0.11.0
tools=${WEIR_TOOLS:-$HOME/.cache/weir-tools}/shellcheck-$version
conda=${WEIR_CONDA:-micromamba}
if [ ! -x "$tools/bin/shellcheck" ] && command -v "$conda" > /dev/null; then
  "$conda" create --yes --quiet --prefix "$tools" --override-channels --channel conda-forge "shellcheck=$version"
fi

# These are older than the check.
exempt=(
  deploy/render.sh fuzz/run.sh tests/real/install-newest.sh
  tests/real/nodes/cluster/{control-plane,init,machine,machines,network,node}.sh
)
scripts=()
shebang='^#!.*[/ ](ba)?sh( |$)'
while IFS= read -r -d '' file; do
  [ -f "$file" ] || continue
  read -r first_line < "$file" || true
  if [[ $file == *.sh || $first_line =~ $shebang ]]; then scripts+=("$file"); fi
done < <(git ls-files -z --cached --others --exclude-standard -- . "${exempt[@]/#/:!}")
PATH=$tools/bin:$PATH exec shellcheck --external-sources --source-path SCRIPTDIR "${scripts[@]}"
