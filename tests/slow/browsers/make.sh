#!/usr/bin/env bash
# The steps of `make browsers`.
. "$(dirname "$0")/../../lab/rig.sh"
scripts/setup.sh tests/slow/browsers/packages.txt
go_test ./tests/slow/browsers
