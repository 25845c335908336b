#!/usr/bin/env bash
# The steps of `make crash` and `make crash-short`.
#
# usage: make.sh all|short
. "$(dirname "$0")/../../lab/rig.sh"
export MKNET_CRASH_WALK=$1
status=0
# This test runs alone, so that its progress appears at once. Each visit has a time limit of its own.
limit=6h go_test -v -run 'TestEveryCrashPoint$' ./tests/slow/crash || status=$?
echo "crash: four more tests kill mknetd at the steps of an ADD or DEL, while the caller waits"
limit=30m go_test -v -run '^TestKilledDuring' ./tests/slow/crash || status=$?
exit $status
