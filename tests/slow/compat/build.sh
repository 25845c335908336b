#!/bin/bash
# Builds each release in releases.txt from git: the programs into bin/releases/COMMIT,
# from the source in bin/releases/COMMIT/src. A release never changes, so it is built once.
#
# usage: build.sh [COMMIT]    only this release
set -euo pipefail
cd "$(dirname "$0")/../../.."

while read -r commit; do
	dir=bin/releases/$commit
	[ tests/slow/compat/testdata/client/main.go -nt "$dir/built" ] || continue
	if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
		echo "release $commit is not in this clone: run git fetch --unshallow" >&2
		exit 1
	fi
	echo "build release $commit"
	rm -rf "$dir"
	mkdir -p "$dir/src"
	git archive "$commit" | tar -x -C "$dir/src"
	cp -r tests/slow/compat/testdata/client "$dir/src/tests"
	go build -C "$dir/src" -trimpath -buildvcs=false -ldflags "-s -w -X mknet/spec/version.Version=$commit" -o .. ./mk-cni ./mknetd ./mk-agent ./shim ./tests/client
	mv "$dir/shim" "$dir/mk-shim"
	touch "$dir/built"
done < <(grep "^${1:-}" tests/slow/compat/releases.txt)
