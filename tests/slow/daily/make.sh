#!/usr/bin/env bash
# The steps of `make daily`.
. "$(dirname "$0")/../../lab/rig.sh"
go_test -tags daily ./tests/slow/daily
