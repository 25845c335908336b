#!/usr/bin/env bash
# The steps of `make release`. It runs each part of the gate, and builds the release only if all have passed.
# A part that has passed runs again only if its inputs have changed (scripts/gate-inputs.sh).
#
#   PARTS="vm jobs"   runs only these parts
#   AGAIN=1           also runs the parts that have passed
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
unset MAKEFLAGS TESTFLAGS ONLY SHARD SUITE ENCRYPT ENGINE FIRST KERNELS KUBERNETES MKNET_PROGRAMS MKNET_STORIES MKNET_SEED
unset MKNET_HOARDERS "${!MKNET_CRASH_@}" "${!UPGRADE_@}"

parts=("${node[@]}" "${faults[@]}" "${engines[@]}" "${guests[@]}" "${packages[@]}")
chosen=" ${PARTS:-${parts[*]}} "
for part in $chosen; do
	[[ " ${parts[*]} " == *" $part "* ]] || fail "release: PARTS has \"$part\"" "choose from: ${parts[*]}"
done

commit=$(git rev-parse HEAD)
results=tests/gate/passed.txt # a line has a part, the hash of its inputs, and its minutes
logs=bin/gate

# is_on_commit ignores the results, so that you can commit them while the gate runs.
is_on_commit() {
	[ -z "$(git --no-optional-locks status --porcelain -- ":!$results")" ] && git diff --quiet "$commit" HEAD -- ":!$results"
}
check_commit() {
	is_on_commit || fail "release: the files differ from the commit $commit" "commit your changes, and run make release again"
}

# minutes_of prints nothing if the part has not passed with its present inputs.
minutes_of() { sed -n "s/^$1 ${keys[$1]} //p" "$results"; } # PART

# record replaces the result of a part, or deletes it. The lanes take turns.
record() ( # PART [KEY MINUTES]
	flock 9
	{ sed "/^$1 /d" "$results" && if [ $# -gt 1 ]; then echo "$*"; fi; } | LC_ALL=C sort >"$logs/results"
	mv "$logs/results" "$results"
) 9>"$logs/lock"

run_lane() { # PART...
	local part start
	for part; do
		[[ $chosen == *" $part "* && -z $(minutes_of "$part") ]] || continue
		is_on_commit || return 0
		echo "== make $part"
		start=$SECONDS
		# Tests send these signals, which a lane in the background would ignore.
		if { time env --default-signal=INT,QUIT make "$part"; } &>"$logs/$part.log" </dev/null && is_on_commit; then
			record "$part" "${keys[$part]}" $(((SECONDS - start + 30) / 60))
		else
			echo "== $part has FAILED after $((SECONDS - start)) s: see $logs/$part.log"
		fi
	done
}

# start_session runs a lane in the background, in a session of its own. Linux first shares the CPU between sessions (see
# "autogroup" in sched(7)). In our session, a guest's one thread would starve among the many of the private hosts.
start_session() { # PART...
	setsid bash -c "$(declare -p commit results logs chosen keys && declare -f)"'; run_lane "$@"' lane "$@" &
	sessions+=("-$!")
}
sessions=()

check_commit
mkdir -p "$logs"
touch "$results"
declare -A keys # Another Go builds another product, so its version is an input too.
toolchain=$(go version)
for part in "${parts[@]}"; do
	key=$({ echo "$toolchain" && scripts/gate-inputs.sh "$part"; } | sha256sum)
	keys[$part]=${key:0:32}
done
if [ -n "${AGAIN:-}" ]; then
	for part in $chosen; do record "$part"; done
fi
unset PARTS AGAIN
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

failed=() left=()
for part in "${parts[@]}"; do
	minutes=$(minutes_of "$part")
	if [ -n "$minutes" ]; then
		printf '%-12s passed in %d minutes\n' "$part" "$minutes"
	elif [[ $chosen == *" $part "* ]]; then
		printf '%-12s FAILED\n' "$part"
		failed+=("$part")
	else
		left+=("$part")
	fi
done
echo "This run of the gate took $((SECONDS / 60)) minutes on $commit. Commit $results to keep its results."
[ ${#failed[@]} = 0 ] || fail "release: nothing was built, because these failed: ${failed[*]}" "make ${failed[0]}"
if [ ${#left[@]} -gt 0 ]; then
	echo "Nothing was built, because these parts have yet to pass: ${left[*]}"
	exit
fi
make dist
