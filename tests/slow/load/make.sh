#!/usr/bin/env bash
# The steps of `make load`.
. "$(dirname "$0")/../../lab/rig.sh"
limit=1h
MKNET_LOAD=1 go_test -v -parallel "${LOAD_HOSTS:-2}" ./tests/slow/load
go test -run '^$' -bench NewFlow -benchtime 1x ./tests/slow/load
