#!/bin/sh
# Warns if the installed Go has known faults, so that `make dist` publishes none unnoticed. It never fails a build.
wanted=1.26.10 # the first without known faults in HTTP and TLS
have=$(go env GOVERSION | sed 's/^go//; s/[ -].*//')
if [ "$(printf '%s\n' "$wanted" "$have" | sort -V | head -n 1)" != "$wanted" ]; then
	echo "warning: Go $have has known faults in HTTP and TLS, and so do these programs" >&2
	echo "  -> build them with Go $wanted or newer: https://go.dev/doc/install" >&2
fi
