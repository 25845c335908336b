#!/usr/bin/env bash
# Runs the project's version of golangci-lint. With micromamba it takes conda-forge's build.
# Otherwise it compiles the same version once, which takes minutes.
#
# usage: scripts/golangci-lint.sh ARGUMENT...
set -euo pipefail
version=2.12.2
root=$(cd "$(dirname "$0")/.." && pwd)
if ! { command -v micromamba >/dev/null && dir=$("$root/scripts/conda.sh" "golangci-lint=$version"); }; then
	dir=$root/bin/tools/golangci-lint-$version
	[ -x "$dir/golangci-lint" ] || GOBIN=$dir go install "github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v$version"
fi
# The cache keeps findings with their absolute paths. If another checkout wrote them and is gone,
# the linter cannot read their lines, and reports what .golangci.yml excludes.
export GOLANGCI_LINT_CACHE=${GOLANGCI_LINT_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/mknet-lint$root}
exec "$dir/golangci-lint" "$@"
