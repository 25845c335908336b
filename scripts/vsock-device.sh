#!/usr/bin/env bash
# Puts vhost-device-vsock into bin, where `mknetd run --child` finds it. A host without vhost_vsock needs it.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/host.sh
mkdir -p bin/kernels
exec 8<bin/kernels
flock 8 # as kernel.sh does
[ ! -x bin/vhost-device-vsock ] || exit 0

# Only Debian's unstable has it.
state=$PWD/bin/kernels/apt arch=$(host_arch)
. scripts/debian.sh
update sid
cd bin/kernels
unpack vhost-device-vsock
packages/usr/bin/vhost-device-vsock --version >/dev/null # a new build can need a newer C library
mv packages/usr/bin/vhost-device-vsock ..
rm -r packages
