#!/usr/bin/env bash
# Prints the files of HEAD that a part of the gate reads, as `git ls-tree` does. The result of the part holds while this
# list stays the same. tests/gate/inputs.txt has the rules.
#
# usage: scripts/gate-inputs.sh PART
set -euo pipefail
cd "$(dirname "$0")/.."
part=$1

files=$(git ls-tree -r HEAD | grep -v $'\ttests/gate/passed.txt$')
if [[ $part == @(lint|lint-ci|test) ]]; then
	echo "$files"
	exit
fi

sources=$(awk -F '\t' -v part="$part" '
	FILENAME != "-" {
		if ($0 !~ /^(#|$)/) rows[++count] = $0
		next
	}
	$2 ~ /\.md$/ && $2 !~ /\/testdata\// { next }
	{
		for (row = 1; row <= count; row++) {
			split(rows[row], words, " ")
			if ($2 !~ "^(" words[1] ")") continue
			if (words[2] == "all" || index(rows[row] " ", " " part " ")) print
			next
		}
		print
	}' tests/gate/inputs.txt - <<<"$files")
echo "$sources"

# named_pages prints the pages that the tests and scripts of the part name outside their comments, without directories.
named_pages() {
	cut -f 2 <<<"$sources" | grep -E '^tests/|^scripts/.*\.sh$|_test\.go$' | xargs -d '\n' grep -IhF .md |
		grep -vE '^\s*(//|#)' | grep -oE '[A-Za-z0-9_-]+\.md\b' | sed 's/\./\\./' | sort -u | paste -sd '|'
}
if [ "$part" = integration ]; then
	grep '\.md$' <<<"$files" || true
else
	grep -E $'\t'"(docs/(reference/)?|spec/)?($(named_pages))\$" <<<"$files" || true
fi
