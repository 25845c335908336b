#!/usr/bin/env bash
# Unpacks clang 14 of Debian 12 into bin/clang, unless PATH has that version. It installs nothing, and so works on each
# release. The committed eBPF objects need that one compiler, because another version makes other bytes.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/host.sh
mkdir -p bin/clang
exec 8<bin/clang
flock 8 # a second run would remove the files of the first
if has clang-14 && has llvm-strip-14; then exit 0; fi
has apt-get || fail "clang-14 or llvm-strip-14 is missing" "install LLVM 14 with your package manager"

scripts/setup.sh scripts/debian-packages.txt
state=$PWD/bin/clang/apt arch=$(host_arch)
. scripts/debian.sh
echo "fetching clang 14 into bin/clang"
update bookworm
cd bin/clang
unpack clang-14 llvm-14 libclang-common-14-dev libclang-cpp14 libllvm14 libbsd0 libedit2 libffi8 libicu72 libxml2 libz3-4
for program in clang llvm-strip; do
	cat >$program-14 <<END
#!/bin/sh
usr=\${0%/*}/packages/usr
LD_LIBRARY_PATH=\$usr/lib/$(uname -m)-linux-gnu exec "\$usr/lib/llvm-14/bin/$program" "\$@"
END
	chmod +x $program-14
done
