# Source this file to get packages of other Debian releases. It installs nothing and leaves this
# machine's apt sources alone. apt checks the archive's signatures.
#
# Set "state" to a directory for apt's lists, and "arch" to an architecture. MIRROR names another
# Debian mirror.

# apt get|cache ARGUMENT...
apt() {
	"apt-$1" -o Dir::Etc::SourceList="$state/sources.list" -o Dir::Etc::SourceParts="$state/none" -o Dir::Etc::PreferencesParts="$state/none" \
		-o Dir::State::Lists="$state/lists" -o Dir::State::status=/dev/null -o Dir::Cache="$state" -o Dir::Cache::pkgcache=pkgcache.bin \
		-o APT::Architecture="$arch" -o Acquire::Languages=none -o Acquire::Retries=3 -o APT::Sandbox::User=root "${@:2}"
}

# update SUITE...
update() {
	mkdir -p "$state/lists/partial" "$state/none"
	for suite; do
		echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${MIRROR:-http://deb.debian.org/debian} $suite main"
	done >"$state/sources.list"
	apt get -qq --error-on=any update
}

# unpack PACKAGE... unpacks into the directory "packages".
unpack() {
	rm -rf packages ./*.deb
	apt get -qq download "$@"
	for deb in *.deb; do dpkg -x "$deb" packages; done
	rm ./*.deb
}
