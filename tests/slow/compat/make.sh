#!/usr/bin/env bash
# The steps of `make compat`.
. "$(dirname "$0")/../../lab/rig.sh"
scripts/setup.sh <(printf '%s\n' 'jq jq' 'containerd ctr')
tests/real/callers/engines/fetch.sh & # the engines download while the releases compile
fetch=$!
tests/slow/compat/build.sh
wait $fetch
go build -C tests/slow/compat/apidiff -o "$PWD/bin/tools/" .
limit=30m suite_test all -tags compat ./tests/slow/compat/behaviour ./tests/slow/compat
# tally hides the log of a test that passes. This one names the blocks of the manuals that were not played.
jq -j 'select(.Test // "" | test("^TestBehaviour/[^/]*$")) | .Output // "" | select(startswith(" "))' bin/all.json
suite_test all -tags compat -run '^TestUpgradeOf' ./mknetd/internal/optional/cluster
