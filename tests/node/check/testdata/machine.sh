#!/bin/bash
# Plays a machine for `child check`: namespaces with a new boot ID, and mk-agent in them. In this PID namespace,
# reboot(2) ends only the namespace. The shell command $BOOT runs in the child, before the agent.
#
# usage: machine.sh CMDLINE
set -eu
boot=$(mktemp -d "$VM/boot-XXXXXX")
echo "$1" >"$boot/cmdline"
echo "$1" >>"$VM/launches"
cat /proc/sys/kernel/random/uuid >"$boot/id"
trap 'kill -KILL $!; exit 0' TERM
unshare --net --pid --mount-proc --fork --kill-child bash -ec '
	mount -n --bind "$0/id" /proc/sys/kernel/random/boot_id
	eval "${BOOT:-}"
	"$AGENT" run --cmdline "$0/cmdline" --state-dir "$0/state" --resolv-conf none --log-level error &
	wait' "$boot" &
wait
