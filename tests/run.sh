#!/usr/bin/env bash
# Runs the tests of suites of tests/lab/suite. bin/SUITE.json gets the time and the output of each.
#
# usage: tests/run.sh SUITE[,SUITE] [DIRECTORY... [-- FLAG...]]    default: all directories
#        SUITE is test, integration, or a target that a test names in suite.Target
#        SHARD=2/3 takes the second of each three packages, so that three machines can share the work
. "$(dirname "$0")/lab/rig.sh"
suite=$1
shift
directories=()
while [ $# -gt 0 ] && [ "$1" != -- ]; do
	directories+=("$1")
	shift
done
[ $# = 0 ] || shift
# The long packages come first, so that none of them runs alone at the end.
long=(tests/node/{cli,child,hostnames,repair} mknetd/internal/optional/cluster tests/slow tests/node)
[ ${#directories[@]} -gt 0 ] || directories=("${long[@]}" scripts tests mknetd mk-cni mk-agent shim spec internal)

has_marker() { grep -qE "^	suite\.($2)" "$1"/*_test.go; } # DIRECTORY PATTERN

# belongs_to is true if a package has tests of a suite. The others are not even compiled.
belongs_to() { # SUITE DIRECTORY
	case $1 in
	test) ! has_marker "$2" 'Package\(' || has_marker "$2" 'Quick\(' ;;
	integration) has_marker "$2" 'Slow\(|Package\("integration"' ;;
	*) has_marker "$2" "Target\(t, \"$1\"" ;;
	esac
}

packages=()
for package in $(go list -e -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' $(printf './%s/... ' "${directories[@]}")); do
	for one in ${suite//,/ }; do
		if belongs_to "$one" "${package#mknet/}"; then
			packages+=("$package")
			break
		fi
	done
done

shard=${SHARD:-1/1}
mapfile -t packages < <(printf '%s\n' "${packages[@]}" | sed -n "/./!d; ${shard/\//\~}p")

[ ${#packages[@]} -gt 0 ] || { echo "run.sh: ${directories[*]} has no test of $suite" >&2; exit 2; }

case $suite in
test) limit=${TEST_LIMIT:-6m} ;;
integration) limit=${TEST_LIMIT:-20m} ;; # nine hosts share two cores, and get less on a busy machine
sweep | faults) limit=1h ;; # each of their many cases has a time limit of its own
esac

TIMEFORMAT='%R s, with %U s of CPU time in programs and %S s in the kernel'
time suite_test "$suite" -exec "'$PWD/tests/lab/marked.sh'" "$@" "${packages[@]}"
