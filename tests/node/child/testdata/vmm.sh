#!/bin/bash
# Plays a VMM. A network namespace with mk-agent is its kernel. A signal cuts the power, but
# leaves the agent's command behind: `child run` must also end the processes below its launcher.
#
# usage: vmm.sh CMDLINE [COMMAND...]
# $VM is a directory. If $VM/reboot exists when the agent ends, the child boots again in place.
# With $KEEP_NETWORK, the caller has made the child's network namespace.
set -u
network=--net
[ -z "${KEEP_NETWORK:-}" ] || network=
echo "$1" >"$VM/cmdline"
echo "$1" >>"$VM/launches"
shift
trap 'kill -KILL $!; exit 0' HUP INT TERM
while true; do
	boot=$(mktemp -d "$VM/boot-XXXXXX")
	touch "$boot/resolv.conf"
	unshare $network --mount bash -c '
		echo $$ >"$VM/agent.pid"
		mount -n --bind "$0/resolv.conf" /etc/resolv.conf
		exec "$AGENT" run --cmdline "$VM/cmdline" --state-dir "$0/state" --log-level error ${1+-- "$@"}' "$boot" "$@" &
	wait
	rm "$VM/reboot" 2>/dev/null || exit 0 # as QEMU does, whatever the child's status was
done
