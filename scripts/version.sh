#!/bin/sh
# Prints the version of this source tree. Versions without a tag sort before 0.1.0.
set -eu
cd "$(dirname "$0")/.."

# `git archive` fills these in (export-subst in .gitattributes).
tag='$Format:%(describe:tags)$'
commit='$Format:%ct-%h$'

if [ -e .git ] && count=$(git rev-list --count HEAD 2>/dev/null); then
	git describe --tags --dirty 2>/dev/null || echo "0.0.$count-$(git describe --always --dirty)"
	exit
fi
case $tag/$commit in
v[0-9]* | [0-9]*) echo "$tag" ;;
*/[0-9]*) echo "0.0.0-$commit" ;;
*) echo 0.0.0-source ;;
esac
