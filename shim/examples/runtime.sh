#!/bin/bash
# A runtime for one child, with CNI and mk-shim. spec/runtime.md explains it.
#
# usage: runtime.sh [--allow=ENTRY]... [--publish=PORT]... [--bandwidth=RATE]
#                   [--wake] [--share-network] [--share-vsock] NAME AGENT-URL LAUNCHER...
#
# The launcher boots the child, adds $CMDLINE to its kernel command line, and runs as long as the child.
# It has no network: `mknetd child launch` starts it, and takes the flags --share-*.
# SIGUSR1 parks the child, and SIGUSR2 resumes it. With --wake, a packet does so too.
# At the end the runtime prints the usage. It needs curl and jq.
# SIGTERM and SIGINT stop the child. After SIGKILL the child lives on, and the same command resumes it.
set -euo pipefail

fail() {
	printf '%s\n' "$1" >&2
	exit 1
}

# Takes 10mbit, or ingress=10mbit,egress=2mbit. The API counts bits per second.
set_limit() {
	for rate in ${1//,/ }; do
		[[ $rate =~ ^((ingress|egress)=)?([0-9.]+[kmg]?)bit$ ]] || fail "--bandwidth needs a rate such as 10mbit"
		bits=$(numfmt --from=si "${BASH_REMATCH[3]^^}")
		for direction in ${BASH_REMATCH[2]:-ingress egress}; do
			part=$(jq ".bandwidth.${direction}Rate = $bits" <<<"$part")
		done
	done
}

usage="usage: runtime.sh [FLAG...] NAME AGENT-URL LAUNCHER... (NAME has only a-z, 0-9 and -)"
flags=()
part='{"mode": "none"}' # the tenant's list, ports and limit
wakes=false
parked=false
while [[ ${1-} = --* ]]; do
	case $1 in
	--allow=*) part=$(jq --arg entry "${1#*=}" '.mode = "enforce" | .entries += [$entry]' <<<"$part") ;;
	--publish=*) part=$(jq --arg port "${1#*=}" '.published += [$port]' <<<"$part") ;;
	--bandwidth=?*) set_limit "${1#*=}" ;;
	--wake) wakes=true ;;
	--share-*) flags+=("$1") ;;
	*) fail "$usage" ;;
	esac
	shift
done
[[ $# -ge 3 && $1 =~ ^[a-z0-9][a-z0-9-]*$ ]] || fail "$usage"
name=$1
agent=$2
launcher=(mknetd child launch --agent "$agent" "${flags[@]}" -- "${@:3}")
dir=/run/vms/$name
endpoint=vms/$name/eth0
netns=/run/netns/vm-$name
export CNI_PATH=${CNI_PATH:-/opt/cni/bin}

# Sends ADD or DEL. Code 11 means that mknetd is away or busy.
cni() {
	local config='{"cniVersion": "1.0.0", "name": "vms", "type": "mk-cni", "mode": "multikernel"'
	config+=', "capabilities": {"list": true}, "runtimeConfig": {"list": '$part'}'
	until reply=$(CNI_COMMAND=$1 CNI_CONTAINERID=$name CNI_NETNS=$netns CNI_IFNAME=eth0 \
		PATH=$CNI_PATH mk-cni <<<"$config}"); do
		[[ $reply =~ \"code\":\ *11, ]] || fail "$1 has failed: $reply"
		echo "waiting for mknetd: $reply" >&2
		sleep 1
	done
}

# The launcher's parent holds this lock. A PID alone could belong to another process by now.
child_runs() { [[ -e $dir/running ]] && ! flock --nonblock "$dir/running" true; }

# The background job is the shim, or curl. This does not ask `jobs`,
# because bash 5.2 can lose a SIGINT during a command substitution.
job_runs() { kill -0 $! 2>/dev/null; }

stop_jobs() {
	for job in $(jobs -pr); do
		while kill "$job" 2>/dev/null; do sleep 0.05; done
	done
}

signal_child() { [[ ! -s $dir/pid ]] || kill "-$1" -- "-$(<"$dir/pid")" || true; }

# Pauses the child until SIGUSR2, or with --wake until a packet waits. Its shim has sent UNBIND, so it raises no alert.
park() {
	signal_child STOP
	: >"$dir/wakeups"
	while $parked && child_runs; do
		if $wakes && ! job_runs; then # curl ends if mknetd restarts
			setpriv --pdeathsig TERM curl -sfN --unix-socket /run/mknetd.sock \
				"http://mknetd/v1/wakeups?network=vms&containerID=$name" >>"$dir/wakeups" 9>&- &
		fi
		sleep 0.2
		[[ ! -s $dir/wakeups ]] || parked=false
	done
	stop_jobs
}

# Adds the endpoint and starts the launcher. Each boot has another token and another sandbox generation.
boot() {
	mkdir -m 700 "$dir"
	ip netns add "vm-$name"
	cni ADD
	mk-shim token "$dir/token"
	token=$(od -An -v -tx1 "$dir/token" | tr -d ' \n')
	cat /proc/sys/kernel/random/uuid >"$dir/generation"
	local parent='echo $$ >"$0/pid"; "$@" 3>&-; echo "the launcher has ended with exit status $?" >&2'
	( # a subshell, so that remove never waits for our own lock
		flock 3
		CMDLINE="mknet.sandbox=$name mknet.generation=$(<"$dir/generation") mknet.token=$token" \
			setsid --fork sh -c "$parent" "$dir" "${launcher[@]}" </dev/null 9>&-
	) 3>"$dir/running"
}

# Starts one shim after the other, and exits with the status of the child's job.
carry() {
	while child_runs; do
		signal_child CONT # it may be parked
		mk-shim run --events --runtime-pid $$ --netns "$netns" --agent "$agent" --token "$dir/token" \
			--sandbox-id "$name" --sandbox-generation "$(<"$dir/generation")" >"$dir/events" &
		while job_runs && child_runs && ! $parked; do sleep 0.2; done
		local parks=$parked
		if job_runs && ! $parks; then sleep 2; fi # it may still have to read the job's status
		stop_jobs                                 # it would dial a dead child for ever
		code=0
		wait $! || code=$?
		last=$(tail -n 1 "$dir/events")
		[[ $last != *'"cause":"gone"'* ]] || fail "the endpoint is gone"
		[[ ! $last =~ \"exitStatus\":([0-9]+) ]] || exit "${BASH_REMATCH[1]}"
		child_runs || break
		if $parks; then
			park
			continue
		fi
		case $code in
		0) exit 0 ;;
		1 | 3 | 137) sleep 1 ;; # mknetd is away, or the shim was killed
		*) fail "mk-shim has exited with status $code" ;;
		esac
	done
	fail "the child has ended without the status of a job"
}

# Removes shim, child, endpoint and files. Any of them may be missing.
remove() {
	rm -f "$dir/generation" # first, so that no runtime resumes a dying child
	stop_jobs
	while child_runs; do
		signal_child KILL
		sleep 0.05
	done
	cni DEL
	if [[ -e $dir/token ]]; then # if mknetd is away, ask it later
		curl -fsS -m 10 --unix-socket /run/mknetd.sock "http://mknetd/v1/attachments/$endpoint/usage" |
			jq -r '"usage: \(.)"' >&2 || true
	fi
	[[ ! -e $netns ]] || ip netns del "vm-$name"
	rm -rf "$dir"
}

# One runtime for each name. Our commands inherit the lock, so this also waits for those of a killed runtime.
install -d -m 700 /run/vms
exec 9>"$dir.lock"
flock 9

trap 'parked=true' USR1
trap 'parked=false' USR2
trap 'trap "" TERM INT; exit 0' TERM INT # a second signal must not prevent the removal
trap 'trap "" TERM INT; remove' EXIT
if [[ ! -e $dir/generation ]] || ! child_runs; then
	remove
	boot
fi
carry
