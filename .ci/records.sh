# The results of CI's steps. They are stored in git's own directory, so `make clean` keeps them, and worktrees share them.
# A line has: step, key, commit, result, time, seconds. The key is a hash of the step's command and of all that it reads.
. .ci/steps.sh

records=$(git rev-parse --git-common-dir 2>/dev/null || echo bin)/ci-results

# Each step reads all files except these, so a new file counts unless it is known to be private to some steps.
pages=$'[.]md$|\tdocs/'
private=$'_test[.]go$|\t([.]ci|[.]github|tests/bench|tests/real/(alerts|kubernetes|systemd)|tests/slow/(faults|mutants))/'

# files_but lists files with their hashes. Git's own excluding patterns drop too much if all paths share a prefix.
files_but() { git ls-files --stage -- "${@:2}" | awk -v pattern="$1" '$0 !~ pattern'; } # PATTERN PATH...

is_committed() {
	local changes
	changes=$(git status --porcelain 2>/dev/null) || return 1
	[ -z "$changes" ]
}

# blocks_of prints a page without its prose. Tests find a block by its heading and by the comment above it.
blocks_of() { # PAGE
	[ ! -e "$1" ] || awk '/^ *```/ { inside = !inside; print; next } inside || /^#|^ *<!--/' "$1"
}

inputs_of() { # STEP
	local items item directories=()
	read -ra items <<<"${reads_of[$1]}"
	echo "${command_of[$1]}"
	files_but "$pages|$private" .
	for item in "${items[@]}"; do
		case $item in
		blocks:*) blocks_of "${item#*:}" ;;
		page:*) git ls-files --stage -- "${item#*:}" ;;
		*) directories+=("$item") ;;
		esac
	done
	[ ${#directories[@]} = 0 ] || files_but "$pages" "${directories[@]}"
}

# key_of prints the key of a step, or "changed" if the files differ from their commit.
key_of() { # STEP
	if is_committed; then inputs_of "$1" | git hash-object --stdin; else echo changed; fi
}

record() { # STEP KEY RESULT SECONDS
	mkdir -p "${records%/*}"
	echo "$1 $2 $(git rev-parse --short HEAD 2>/dev/null || echo none) $3 $(date -u +%FT%RZ) $4" >>"$records"
}

# last_record prints the newest line of a step for a key, or for any key.
last_record() { # STEP [KEY]
	grep -s "^$1 ${2:-[^ ]*} " "$records" | tail -n 1 || true
}

has_passed() { # STEP KEY
	[ "$2" != changed ] && [[ "$(last_record "$1" "$2")" == *" passed "* ]]
}
