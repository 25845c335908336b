#!/usr/bin/env bash
# Runs a package's test program, for `go test -exec`. If the package belongs to another target than MKNET_SUITE, only
# its marked tests run. A test that needs no root calls nothing of tests/lab/suite, and would otherwise run twice.
set -euo pipefail
if [[ ,$MKNET_SUITE, == *,@(all|test),* ]] || grep -qF "suite.Package(\"$MKNET_SUITE\")" ./*_test.go; then
	exec "$@"
fi
names=$(awk -F '[ (]' '
	/^func / { name = $2 }
	/^\tsuite\.(Slow|Target)\(/ {
		if (name !~ /^Test/) { print FILENAME ": a marker must stand in the test itself" > "/dev/stderr"; exit 1 }
		print name
	}' ./*_test.go | paste -sd '|')
exec "$@" -test.run="^($names)\$"
