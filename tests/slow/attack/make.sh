#!/usr/bin/env bash
# The steps of `make attack`. ONLY="DIRECTORY..." runs only the tests there.
. "$(dirname "$0")/../../lab/rig.sh"
read -ra directories <<<"${ONLY:-}"
status=0
# One test runs at a time, because floods are measured.
MKNET_ATTACK=1 tests/run.sh attack "${directories[@]}" -- -p 1 -parallel 1 || status=$?
sed -n 's/.*"Output":"\(| .*\)\\n"}$/\1/p' bin/attack.json
exit $status
