#!/usr/bin/env bash
# The steps of `make race`. With MKNET_STORIES it takes all packages, and tests/node on programs with the detector.
. "$(dirname "$0")/lab/rig.sh"
export TEST_LIMIT=${TEST_LIMIT:-25m}
if [ -z "${MKNET_STORIES:-}" ]; then
	CGO_ENABLED=1 exec tests/run.sh test mknetd/internal/{engine,records,ipam,kernel/batch} shim mk-agent \
		internal/{job,link,linux,wakeup} tests/lab/netlab -- -race
fi

make -s build-integration
CGO_ENABLED=1 tests/run.sh test,integration mk-cni mknetd mk-agent shim spec internal -- -race
make build BIN=bin/race CGO_ENABLED=1 GOFLAGS="$GOFLAGS -race"
# The detector needs glibc, and mk-agent must start in an empty root. A static glibc crashes if it looks up a user.
CGO_ENABLED=1 go build -race -ldflags "-s -X mknet/internal/version.Version=$VERSION -linkmode external -extldflags -static" \
	-tags osusergo,netgo -o bin/race/ ./mk-agent
for other in bin/*; do
	[ "$other" = bin/race ] || [ -e "bin/race/${other#bin/}" ] || ln -sf "../${other#bin/}" bin/race/
done
# mk-shim's seccomp filter refuses rseq, and glibc would then end the program.
MKNET_PROGRAMS=bin/race GLIBC_TUNABLES=glibc.pthread.rseq=0 tests/run.sh test,integration tests/node
