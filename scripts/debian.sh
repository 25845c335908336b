# Source this file to get packages of other Debian releases. It installs nothing and leaves this
# machine's apt sources alone. apt checks the archive's signatures.
#
# Set "state" to a directory for apt's lists, and "arch" to an architecture. MIRROR names another
# Debian mirror.
. "$(dirname "${BASH_SOURCE[0]}")/host.sh"

# apt get|cache ARGUMENT...
apt() {
	APT_CONFIG=$state/apt.conf "apt-$1" -o Dir::Etc::SourceList="$state/sources.list" -o Dir::Etc::SourceParts="$state/none" -o Dir::Etc::PreferencesParts="$state/none" \
		-o Dir::State::Lists="$state/lists" -o Dir::State::status=/dev/null -o Dir::Cache="$state" -o Dir::Cache::pkgcache=pkgcache.bin \
		-o APT::Architecture="$arch" -o Acquire::Languages=none -o Acquire::Retries=3 -o APT::Sandbox::User=root "${@:2}"
}

# update SUITE...
update() {
	local keyrings=(/usr/share/keyrings/debian-archive-keyring.[gp][pg][gp]) # .gpg or .pgp
	mkdir -p "$state/lists/partial" "$state/none"
	# Of this machine's settings, apt gets only the way to the mirror. The others have hooks, and more architectures.
	{
		echo "Dir::Etc::Parts \"$state/none\"; APT::Architectures \"$arch\"; Dir::Etc::Main \"/dev/null\";"
		mirror_settings
	} >"$state/apt.conf"
	for suite; do
		echo "deb [signed-by=${keyrings[0]}] ${MIRROR:-http://deb.debian.org/debian} $suite main"
	done >"$state/sources.list"
	apt get -qq --error-on=any --no-list-cleanup update
}

# unpack PACKAGE... unpacks into the directory "packages".
unpack() {
	rm -rf packages ./*.deb
	apt get -qq download "$@"
	for deb in *.deb; do dpkg -x "$deb" packages; done
	rm ./*.deb
}
