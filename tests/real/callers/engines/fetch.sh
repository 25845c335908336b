#!/usr/bin/env bash
# Gets podman 5 from Debian 13, and Docker and Compose from Debian unstable, into bin/engines/bin.
# Each program keeps the C library of its release, so it also runs on Debian 12.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
top=$(cd "$here/../../../.." && pwd)
out=$top/bin/engines
"$top/scripts/setup.sh" "$here/packages.txt"

# The programs contain their directory, so a moved copy is stale too.
stamp="$out $(sha256sum <"$0")"
[ "$(cat "$out/stamp" 2>/dev/null)" != "$stamp" ] || exit 0
echo "fetching Docker, Compose and podman"
rm -rf "$out"
mkdir -p "$out/bin"
cd "$out"
state=$out/apt arch=$(dpkg --print-architecture)
. "$top/scripts/debian.sh"

# libraries PACKAGE... prints the libraries that these need, also through other libraries.
libraries() {
	local found='' before=none
	while [ "$found" != "$before" ]; do
		before=$found
		found=$(apt cache depends --important "$@" $found | sed -n 's/^ *\(Pre\)\?Depends: \(z\?lib.*\)/\2/p' | sort -u)
	done
	echo "$found"
}

# fetch SUITE "PACKAGES" PROGRAM...
fetch() {
	local suite=$1 packages=$2 loader program
	update "$suite"
	unpack $packages $(libraries $packages)
	mv packages "$suite"
	loader=$(find "$out/$suite" -type f -name 'ld-linux*' -print -quit)
	for program in "${@:3}"; do
		mv "$(find "$suite" -type f -executable -name "$program" -path '*/usr/*' -print -quit)" bin/
		patchelf --set-interpreter "$loader" "bin/$program"
		patchelf --force-rpath --set-rpath "$(dirname "$loader")" "bin/$program"
		"bin/$program" --version
	done
}

fetch trixie "podman netavark aardvark-dns" podman netavark aardvark-dns
fetch sid "docker.io docker-cli docker-compose" dockerd docker-proxy docker docker-compose
rm -r "$state"
echo "$stamp" >stamp
