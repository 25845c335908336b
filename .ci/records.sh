# The results of CI's parts, and of their steps. They lie in git's own directory, so that `make clean` keeps them.
# A line has: PART or PART/STEP, tree, commit, result, time. The tree stands for the code, whatever its commit is called.

all_parts=(quick slow sweep race real nightly)
records=$(git rev-parse --git-common-dir 2>/dev/null || echo bin)/ci-results

# this_tree prints the tree of HEAD, or "changed" if the files differ from it.
this_tree() {
	if changes=$(git status --porcelain 2>/dev/null) && [ -z "$changes" ]; then git rev-parse 'HEAD^{tree}'; else echo changed; fi
}

record() { # PART TREE RESULT
	mkdir -p "$(dirname "$records")"
	echo "$1 $2 $(git rev-parse --short HEAD 2>/dev/null || echo none) $3 $(date -u +%FT%RZ)" >>"$records"
}

# last_record prints the newest line of a part for a tree, or for any tree.
last_record() { # PART [TREE]
	grep -s "^$1 ${2:-[^ ]*} " "$records" | tail -n 1 || true
}

has_passed() { # PART TREE
	[ "$2" != changed ] && [[ "$(last_record "$1" "$2")" == *" passed "* ]]
}
