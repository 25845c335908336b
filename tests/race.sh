#!/usr/bin/env bash
# The steps of `make race-node`. RACE_TESTS=sweep takes the tests of that target.
. "$(dirname "$0")/../lab/rig.sh"
CGO_ENABLED=1 go_test -race -run TestRace ./tests/lab/netlab # proves that a report fails a test
make build BIN=bin/race CGO_ENABLED=1 GOFLAGS="$GOFLAGS -race"
# The detector needs glibc, and mk-agent must start in an empty root. A static glibc crashes if it looks up a user.
CGO_ENABLED=1 go build -race -ldflags "-s -X mknet/internal/version.Version=$VERSION -linkmode external -extldflags -static" \
	-tags osusergo,netgo -o bin/race/ ./mk-agent
for other in bin/*; do
	[ "$other" = bin/race ] || [ -e "bin/race/${other#bin/}" ] || ln -sf "../${other#bin/}" bin/race/
done
# mk-shim's seccomp filter refuses rseq, and glibc would then end the program.
export TEST_LIMIT=${TEST_LIMIT:-25m}
MKNET_PROGRAMS=bin/race GLIBC_TUNABLES=glibc.pthread.rseq=0 tests/run.sh "${RACE_TESTS:-test,integration}" tests/node
