#!/usr/bin/env bash
# The steps of `make crash`.
# CHURN=10000 (or 1h) kills programs at random for so many operations, instead of walking the crash points.
# SEED repeats the choices of an earlier run.
. "$(dirname "$0")/../../lab/rig.sh"
if [ -z "${CHURN:-}" ]; then
	MKNET_CRASH_WALK=all go_test -v -timeout 6h -run 'TestEveryCrashPoint$' ./tests/slow/crash
else
	MKNET_CHURN=$CHURN MKNET_CHURN_SEED=${SEED:-} go_test -v -timeout 12h -run 'TestChurn$' ./tests/slow/crash
fi
