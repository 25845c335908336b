#!/usr/bin/env bash
# Looks for known vulnerabilities in the code that the programs call.
#
# usage: vulncheck.sh [--if-online]   with the flag, an unreachable database gives a warning instead of a failure
#        GOVULNDB=URL names a mirror of Go's vulnerability database
set -euo pipefail
cd "$(dirname "$0")/.."
database=${GOVULNDB:-https://vuln.go.dev}

if [ "${1:-}" = --if-online ]; then
	hash curl # a missing curl must not look like a missing network
	if ! curl --fail --silent --show-error --location --max-time 30 --output /dev/null "$database/index/db.json"; then
		echo "warning: vulncheck DID NOT RUN, because $database is not reachable" >&2
		echo "  -> run make vulncheck on a connected machine before you publish this release" >&2
		exit 0
	fi
fi
go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 -db "$database" ./mk-cni ./mknetd ./mk-agent ./shim
