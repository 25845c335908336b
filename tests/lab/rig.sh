# The common beginning of the scripts behind the Makefile's targets. Source it; it changes to the top of the clone.
# Start such a script by its target, because make builds the programs and sets GOFLAGS.
#
# TESTFLAGS adds flags of `go test`, such as -v or -run NAME.
# KVM=no emulates all virtual machines, even if this machine has KVM.
# TEST_LIMIT is the time after which a test counts as hung. It holds for each test with a private host, and for any other
# package as a whole. A script sets `limit` for a long test.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
export MKNET_REQUIRE=${MKNET_REQUIRE-all} # a missing tool fails a test, instead of skipping it

# A test waits for most of its time. So each core tests one package in three private hosts, and one more package fills the gaps.
test_flags=(-count 1 -vet=off -ldflags=-s -p $(($(nproc) + 1)) -parallel 3 -timeout 13h)
read -ra users_flags <<<"${TESTFLAGS:-}"
limit=${TEST_LIMIT:-10m}

# limited_test ARGUMENT... passes the limit to the test binary. Go's -timeout kills the whole package, so that is only
# a last resort.
limited_test() { go test "${test_flags[@]}" "${users_flags[@]}" "$@" -args "-test.timeout=$limit"; }

# go_test ARGUMENT... runs all tests of the given packages, whatever their markers are.
go_test() { MKNET_SUITE=all limited_test "$@"; }

# suite_test SUITE ARGUMENT... runs the tests that tests/lab/suite gives to SUITE, and sums them up.
suite_test() {
	local suite=$1
	[[ " ${TESTFLAGS:-}" != *" -run"* ]] || suite=all # a named test runs whatever its marker is
	CGO_ENABLED=0 go build -ldflags=-s -o bin/tools/ ./tests/lab/tally || return
	MKNET_SUITE=$suite limited_test -json "${@:2}" | tee "bin/${1%%,*}.json" | bin/tools/tally
}
