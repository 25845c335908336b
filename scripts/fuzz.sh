#!/usr/bin/env bash
# Runs every fuzz target for the given time, one after the other.
#
# usage: scripts/fuzz.sh [TIME]     TIME is for go test -fuzztime, default 30s
# exit:  0 nothing found, 1 a target found something (its input is under testdata/fuzz)
set -euo pipefail
time=${1:-30s}
passed=0 failed=0
log=$(mktemp)
trap 'rm -f "$log"' EXIT
fuzz() {
	go test -vet=off -ldflags='-s -w' "./$dir" -run '^$' -fuzz "^$name\$" -fuzztime "$time" -fuzzminimizetime 1s -timeout 0 | tee "$log"
}
while IFS=: read -r file name; do
	dir=$(dirname "$file")
	echo "fuzz ./$dir $name ($time)"
	# Go can report the end of -fuzztime as a failure without an input. That is no finding.
	if fuzz || { grep -qx ' *context deadline exceeded' "$log" && ! grep -q 'Failing input' "$log"; }; then
		passed=$((passed + 1))
	else
		failed=$((failed + 1))
	fi
done < <(
	grep -rHoE --exclude-dir=bin --include='*_test.go' '^func (Fuzz[A-Za-z0-9_]+)' . | sed -E 's#^\./##; s/:func /:/' | sort)
echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ]
