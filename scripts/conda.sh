#!/bin/bash
# conda.sh PACKAGE=VERSION: installs a package of conda-forge below bin/conda, once, and prints
# the directory of its programs.
set -euo pipefail
prefix=$(cd "$(dirname "$0")/.." && pwd)/bin/conda/${1/=/-}
if [ ! -e "$prefix/installed" ]; then
	if ! command -v micromamba > /dev/null; then
		echo "$1 comes from conda-forge, and micromamba is missing. Install it: https://mamba.readthedocs.io" >&2
		exit 1
	fi
	echo "installing $1" >&2
	rm -rf "$prefix"
	micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "$1" >&2
	touch "$prefix/installed"
fi
echo "$prefix/bin"
