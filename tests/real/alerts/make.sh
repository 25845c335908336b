#!/usr/bin/env bash
# The steps of `make alerts`.
. "$(dirname "$0")/../../lab/rig.sh"
scripts/setup.sh tests/real/alerts/packages.txt
promtool test rules tests/real/alerts/alerts_test.yaml
