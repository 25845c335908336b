#!/usr/bin/env bash
# The steps of `make crash` and `make crash-short`.
# CHURN=10000 (or 1h) kills programs at random for so many operations, instead of walking the crash points.
# SEED repeats the choices of an earlier run.
#
# usage: make.sh all|short
. "$(dirname "$0")/../../lab/rig.sh"
if [ -n "${CHURN:-}" ]; then
	limit=12h MKNET_CHURN=$CHURN MKNET_CHURN_SEED=${SEED:-} go_test -v -run 'TestChurn$' ./tests/slow/crash
	exit
fi
export MKNET_CRASH_WALK=$1
status=0
# This test runs alone, so that its progress appears at once. Each visit has a time limit of its own.
limit=6h go_test -v -run 'TestEveryCrashPoint$' ./tests/slow/crash || status=$?
echo "crash: four more tests kill mknetd at the steps of an ADD or DEL, while the caller waits"
limit=30m go_test -v -run '^TestKilledDuring' ./tests/slow/crash || status=$?
exit $status
