#!/usr/bin/env bash
# Unpacks Debian's newest virtme-ng into bin/virtme-ng, for `make bench ONLY=job`.
set -euo pipefail
cd "$(dirname "$0")/.."
scripts/setup.sh scripts/{debian,virtme-ng}-packages.txt
. scripts/host.sh
mkdir -p bin/kernels
exec 8<bin/kernels
flock 8 # as kernel.sh does
[ ! -d bin/virtme-ng ] || exit 0

state=$PWD/bin/kernels/apt arch=$(host_arch)
. scripts/debian.sh
update sid
cd bin/kernels
unpack virtme-ng busybox-static virtiofsd libc6 libcap-ng0 libgcc-s1 libseccomp2

# virtme-ng cannot use the virtiofsd of Debian 12, and its successor needs a newer C library.
install -D /dev/stdin packages/fallback/virtiofsd <<'WRAPPER'
#!/bin/sh
usr=${0%/*}/../usr
for loader in "$usr"/lib/*/ld-linux*; do
	exec "$loader" --library-path "${loader%/*}" "$usr/libexec/virtiofsd" "$@"
done
WRAPPER
packages/fallback/virtiofsd --version >/dev/null
mv packages ../virtme-ng
