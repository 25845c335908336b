#!/bin/bash
# page.sh SECTION [EDIT]: runs the commands of a section of docs/kubernetes.md. EDIT is a script for sed
# that fills in names, as a user does. PAGE names another page.
set -eu
. "$(dirname "$0")/env.sh"
cd "$repo"
# The user's machine reaches the API server and the nodes. This one cannot.
kubectl() { on admin env -C "$repo" kubectl "$@"; }
helm() { on admin env -C "$repo" HOME=/run helm "$@"; }
ssh() { on "${1#root@}" "${@:2}"; }
eval "$(awk -v title="## $1" '/^## / { here = $0 == title } /^```/ { block = /sh$/; next } here && block' "${PAGE:-docs/kubernetes.md}" | sed "${2:-}")"
