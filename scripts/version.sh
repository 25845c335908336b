#!/bin/sh
# Prints the version of this source tree: the file VERSION, with the time and hash of the
# commit if they are known. So dpkg sorts the builds of one version by their time.
set -eu
cd "$(dirname "$0")/.."

# `git archive` fills this in (export-subst in .gitattributes).
commit='$Format:%ct.g%h$'

# Root may build a user's clone. It runs that user's Makefile, and so trusts the clone already.
git() { command git -c safe.directory="$(pwd -P)" --no-optional-locks "$@"; }

if [ -e .git ] && head=$(git log -1 --no-show-signature --format=%ct.g%h 2>/dev/null); then
	commit=$head
	# The gate writes its results while it builds the release.
	[ -z "$(git status --porcelain --untracked-files=no -- ':!tests/gate/passed.txt')" ] || commit=$commit.dirty
fi
case $commit in
[0-9]*) echo "$(cat VERSION)+$commit" ;;
*) cat VERSION ;;
esac
