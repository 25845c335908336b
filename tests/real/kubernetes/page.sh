#!/bin/bash
# page.sh HEADING [EDIT]: runs the commands between a heading of docs/kubernetes.md or docs/pods.md and the next one.
# EDIT is a script for sed that fills in names, as a user does.
set -eu
. "$(dirname "$0")/env.sh"
cd "$repo"
# The user's machine reaches the API server and the nodes. This one cannot.
kubectl() { on admin env -C "$repo" kubectl "$@"; }
helm() { on admin env -C "$repo" HOME=/run helm "$@"; }
ssh() { on "${1#root@}" "${@:2}"; }
commands=$(awk -v title="$1" '
	/^###? / { here = $0 == $1 " " title }
	/^```/ { block = /sh$/; next }
	here && block' docs/kubernetes.md docs/pods.md | sed "${2:-}")
eval "${commands:?the manual has none below the heading $1}"
