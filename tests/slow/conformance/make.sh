#!/usr/bin/env bash
# The steps of `make conformance`.
. "$(dirname "$0")/../../lab/rig.sh"
go run ./tests/slow/conformance -compare veth,ptp,bridge >bin/conformance.md
mv bin/conformance.md spec/
