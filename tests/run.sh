#!/usr/bin/env bash
# Runs the tests of one suite of tests/lab/suite. bin/SUITE.json gets the time and the output of each.
#
# usage: tests/run.sh test|test-slow|sweep|attack [DIRECTORY... [-- FLAG...]]    default: all directories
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
[ ${#directories[@]} -gt 0 ] || directories=(tests/slow tests/node scripts tests mknetd mk-cni mk-agent shim spec internal)

case $suite in
test) marker='^func (Test|Fuzz|Example)' ;;
test-slow) marker='^	suite\.(Slow\(|Package\(.*"test-slow")' ;;
sweep) marker='^	suite\.Sweep\(' ;;
attack) marker='^	suite\.(Attack\(|Package\(.*"attack")' ;;
*) echo "run.sh: there is no suite $suite; use test, test-slow, sweep or attack" >&2; exit 2 ;;
esac
packages=()
for package in $(go list -e -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' $(printf './%s/... ' "${directories[@]}")); do
	if grep -qE "$marker" "${package#mknet/}"/*_test.go; then packages+=("$package"); fi
done

TIMEFORMAT='%R s, with %U s of CPU time in programs and %S s in the kernel'
time suite_test "$suite" "$@" "${packages[@]}"
