#!/bin/bash
# Ends the cluster: every process of its hosts. Their namespaces and files go with them.
. "$(dirname "$0")/env.sh"
for list in "$state"/*.cgroups; do
	[ -e "$list" ] || continue
	while read -r cgroup; do
		while [ -d "$cgroup" ]; do
			# cgroup v2 shows a process of another namespace as 0, which means our own group to kill.
			find "$cgroup" -name cgroup.procs -exec cat {} + | grep -vx 0 | xargs -r kill -KILL
			find "$cgroup" -depth -type d -exec rmdir {} +
			sleep 0.05
		done 2> /dev/null
	done < "$list"
	rm -f "$list" "${list%.cgroups}.pid"
done
