#!/usr/bin/env bash
# The steps of `make test`. Without privileges it runs the tests that need none, and counts the others as skipped.
# If CI or MKNET_REQUIRE is set, a skip is a failure.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/host.sh
umask 022 # some tests run the programs as other users

check_build
why=$(why_no_private_host)
if [[ -z $why && " ${TESTFLAGS:-}" == *" -run"* ]]; then # a named test can be of either target
	make -s build-integration
	MKNET_REQUIRE=all exec tests/run.sh test,integration
fi
[ "${CI:-false}" = false ] || MKNET_REQUIRE=all
if [ -z "$why" ]; then
	export MKNET_REQUIRE=all
elif [ -n "${MKNET_REQUIRE:-}" ]; then
	fail "test: CI or MKNET_REQUIRE is set, so no test may be skipped, but $why" \
		"run it as root with all privileges, or allow skips: CI= MKNET_REQUIRE= make test"
else
	export MKNET_REQUIRE=
	echo "test: The tests on the real kernel will be skipped, because $why."
fi
echo "test: This takes about 5 minutes on two slow cores, and 3 more if nothing is compiled yet."

if ! scripts/setup.sh tests/packages.txt; then
	[ -z "$MKNET_REQUIRE" ] || exit 1
	echo "test: Going on. The tests that need these programs will be skipped."
fi
make -s build
[ -n "$why" ] || make -s build-demo build-crash reference PLUGINS=github.com/containernetworking/plugins/plugins/ipam/static

status=0
tests/run.sh test || status=$?
cat <<'END'
make test has left the longer tests to other targets, which need root:
  make integration  each feature and failure of a whole node, and the manual's commands
  make help         lists the rest: upgrades, other kernels, Docker, Kubernetes
END
exit $status
