#!/usr/bin/env bash
# The steps of `make release`. It runs each part of the gate, and builds the release only if all pass on one commit.
# A second call goes on with the parts that have not passed on that commit.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/host.sh
# The lanes run side by side, because many tests mostly wait. Parts that write the same files in bin share a lane.
guests=(kernels vm twokernel jobs)
packages=(package systemd arm64 demo)
node=(lint lint-ci integration test race)
faults=(strict sweep upgrade faults crash fuzz)
engines=(callers runtimes clusters)

export MKNET_REQUIRE=all # a missing tool fails a test, instead of skipping it
export TEST_LIMIT=${TEST_LIMIT:-1h} # beside the other lanes, a test can take six times as long
# These would let a part pass without all its tests, or with other programs.
unset MAKEFLAGS TESTFLAGS ONLY SUITE ENCRYPT ENGINE FIRST KERNELS KUBERNETES MKNET_PROGRAMS MKNET_STORIES MKNET_SEED MKNET_HOARDERS
unset "${!MKNET_CRASH_@}" "${!UPGRADE_@}"

commit=$(git rev-parse HEAD)
results=bin/gate/$commit # PART.log, and PART.passed with its seconds

is_on_commit() { [[ -z $(git --no-optional-locks status --porcelain) && $(git rev-parse HEAD) == "$commit" ]]; }
check_commit() {
	is_on_commit || fail "release: the files differ from the commit $commit" "commit your changes, and run make release again"
}

run_lane() { # PART...
	local part start
	for part; do
		[ ! -e "$results/$part.passed" ] || continue
		is_on_commit || return 0
		echo "== make $part"
		start=$SECONDS
		# Tests send these signals, which a lane in the background would ignore.
		if { time env --default-signal=INT,QUIT make "$part"; } &>"$results/$part.log" </dev/null && is_on_commit; then
			echo $((SECONDS - start)) >"$results/$part.passed"
		else
			echo "== $part has FAILED after $((SECONDS - start)) s: see $results/$part.log"
		fi
	done
}

# start_session runs a lane in the background, in a session of its own. Linux first shares the CPU between sessions (see
# "autogroup" in sched(7)). In our session, a guest's one thread would starve among the many of the private hosts.
start_session() { # PART...
	setsid bash -c "$(declare -p commit results; declare -f is_on_commit run_lane)"'; run_lane "$@"' lane "$@" &
	sessions+=("-$!")
}
sessions=()

check_commit
mkdir -p "$results"
scripts/vulncheck.sh --if-online
make build-gate # before two lanes would build the same
trap 'kill -- "${sessions[@]}" 2>/dev/null' EXIT # the terminal's signals do not reach them
trap 'exit 130' INT
start_session "${guests[@]}" # the longest chain of steps
run_lane "${node[@]}" # its tests need a whole core, so the other lanes wait for it
start_session "${packages[@]}"
start_session "${faults[@]}"
run_lane "${engines[@]}"
wait
trap - EXIT
check_commit

failed=()
for part in "${node[@]}" "${faults[@]}" "${engines[@]}" "${guests[@]}" "${packages[@]}"; do
	if [ -e "$results/$part.passed" ]; then
		printf '%-12s passed in %d minutes\n' "$part" $((($(<"$results/$part.passed") + 30) / 60))
	else
		printf '%-12s FAILED\n' "$part"
		failed+=("$part")
	fi
done
echo "This run of the gate took $((SECONDS / 60)) minutes on $commit."
[ ${#failed[@]} = 0 ] || fail "release: nothing was built, because these failed: ${failed[*]}" "make ${failed[0]}"
make dist
