#!/usr/bin/env bash
# The steps of `make attack`.
. "$(dirname "$0")/../../lab/rig.sh"
status=0
# One test runs at a time, because floods are measured.
MKNET_ATTACK=1 tests/run.sh attack -- -p 1 -parallel 1 || status=$?
sed -n 's/.*"Output":"\(| .*\)\\n"}$/\1/p' bin/attack.json
exit $status
