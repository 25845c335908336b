#!/usr/bin/env bash
# Gets podman 5 from Debian 13, and Docker and Compose from Debian 14, into bin/engines/bin. Debian 13's
# dockerd, which the driver must refuse, goes into bin/engines/old.
#
# Debian 14 still changes, and its mirrors drop old versions. So no version is pinned, and each
# program gets the C library, containerd and runc of its own release.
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
mkdir -p "$out"/{bin,old}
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

# fetch SUITE "PACKAGES" DIRECTORY/PROGRAM...
fetch() {
	local suite=$1 packages=$2 loader program file
	unpack $packages $(libraries $packages)
	mv packages "$suite"
	loader=$(find "$out/$suite" -type f -name 'ld-linux*' -print -quit)
	for program in "${@:3}"; do
		file=$(find "$suite/usr" -type f -executable -name "${program#*/}" -print -quit)
		mv "${file:?no ${program#*/} is in the packages $packages of $suite}" "$program"
		patchelf --print-interpreter "$program" &>/dev/null || continue # it is static
		patchelf --set-interpreter "$loader" "$program"
		patchelf --force-rpath --set-rpath "$(dirname "$loader")" "$program"
	done
}

update trixie
fetch trixie "podman netavark aardvark-dns docker.io" bin/{podman,netavark,aardvark-dns} old/dockerd
docker="docker.io docker-cli docker-compose containerd runc"
update forky
apt get -qq --print-uris download $docker >/dev/null || update sid # a package with a grave bug leaves testing for a while
fetch forky "$docker" bin/{dockerd,docker-proxy,docker,docker-compose,containerd,containerd-shim-runc-v2,runc}
for program in podman netavark dockerd docker-compose containerd; do "bin/$program" --version; done
rm -r "$state"
echo "$stamp" >stamp
