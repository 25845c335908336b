#!/usr/bin/env bash
# Gets what `mknetd run --child` needs on a machine without a kernel in /boot and without vhost_vsock.
# It installs QEMU and virtiofsd. Debian's kernels go into bin/kernels, and vhost-device-vsock into bin.
#
# usage: scripts/child-tools.sh KERNEL...    names of tests/real/twokernel/kernel.sh
set -euo pipefail
cd "$(dirname "$0")/.."
scripts/setup.sh scripts/{demo/,child-,debian-}packages.txt tests/real/twokernel/packages.txt
for kernel; do tests/real/twokernel/kernel.sh "$kernel" "bin/kernels/$kernel"; done
scripts/vsock-device.sh
