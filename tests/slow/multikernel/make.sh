#!/usr/bin/env bash
# The steps of `make multikernel`.
. "$(dirname "$0")/../../lab/rig.sh"
MKNET_LOAD_MIB=16 go_test -v ./tests/slow/multikernel/...
