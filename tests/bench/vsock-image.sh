#!/usr/bin/env bash
# Makes the boot files of `make bench ONLY=vsock`: the image of tests/real/twokernel, with the benchmark
# and its peers in /bench.
#
# usage: vsock-image.sh BIN KERNEL    BIN has the programs; BIN/bench-vsock gets vmlinuz and initramfs
set -euo pipefail
bin=$(realpath "$1")
image=$bin/kernels/$2
"$(dirname "$0")/../real/twokernel/image.sh" "$bin" "$image" "$2"

rm -rf "$bin/bench-vsock"
mkdir -p "$bin/bench-vsock/root/bench/peers"
cd "$bin/bench-vsock"
cp "$image/vmlinuz" .
cp "$bin/tools/bench" root/bench/
cp "$bin"/peers/{gvproxy,vm} root/bench/peers/
(cat "$image/initramfs" && cd root && find . | busybox cpio -o -H newc 2>/dev/null) >initramfs
rm -r root
