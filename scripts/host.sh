# Source this file to ask what this machine has and allows.
PATH=$PATH:/usr/sbin:/sbin

has() { command -v "$1" >/dev/null; }

fail() { # PROBLEM FIX
	printf '%s\n  -> %s\n' "$1" "$2" >&2
	exit 1
}

# host_arch prints the architecture, as Debian and Go name it.
host_arch() { uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/'; }

# has_kvm is true if QEMU may use KVM. KVM=no emulates, even if this machine has it.
# An x86 CPU without vmx or svm has only PVM, which needs a special guest kernel.
has_kvm() {
	[ "${KVM:-}" != no ] && [ -c /dev/kvm ] && (: <>/dev/kvm) 2>/dev/null &&
		{ [ "$(uname -m)" != x86_64 ] || grep -qwE 'vmx|svm' /proc/cpuinfo; }
}

is_at_least() { printf '%s\n' "$2" "$1" | sort -C -V; } # VERSION MINIMUM

# mirror_settings prints the settings by which this machine's apt reaches its mirror, such as a proxy or a snapshot.
mirror_settings() { apt-config dump Acquire::{http,https,ForceIPv4,Check-Valid-Until,Check-Date}; }

# check_build fails if Go cannot build the clone in the working directory.
check_build() {
	local needed found foreign
	needed=$(sed -n 's/^go //p' go.mod)
	[ "$(uname -s)" = Linux ] || fail "mknet needs Linux" "run this in a Linux VM or container"
	has go || fail "go is not in PATH" \
		"install Go $needed or newer (https://go.dev/doc/install); if sudo hides yours, use: sudo env \"PATH=\$PATH\" make ..."
	found=$(go env GOVERSION) || true # Go has said why
	is_at_least "${found#go}" "$needed" ||
		fail "mknet needs Go $needed or newer${found:+, and this is $found}" "install it: https://go.dev/doc/install"
	mkdir -p bin 2>/dev/null || fail "you cannot write to $PWD" "copy it to a directory of your own, and go on there"
	foreign=$(find bin/ -maxdepth 2 ! -type l ! -writable ! -user "$(id -u)" -print -quit)
	[ -z "$foreign" ] || fail "$foreign belongs to another user, as after sudo make" "sudo chown -R $(id -u) ${PWD@Q}/bin"
}

# why_no_private_host prints nothing if this process can make a private host, and run mknetd in it. Root alone is not
# enough: root in a container or in a user namespace cannot load eBPF programs.
why_no_private_host() {
	local probe='mount -n -t bpf bpf /sys/fs/bpf; echo 0 >/proc/sys/net/ipv4/ip_forward' net_admin=$((1 << 12)) capabilities
	capabilities=0x$(sed -n 's/^CapEff:\s*//p' /proc/self/status)
	if [ "$(id -u)" != 0 ]; then
		echo "you are not root"
	elif ! is_at_least "$(uname -r)" 6.1; then
		echo "mknet needs Linux 6.1 or newer, and this is $(uname -r)"
	elif ((!(capabilities & net_admin))) || ! unshare --net --mount sh -ec "$probe" 2>/dev/null; then
		echo "root may not make namespaces and load eBPF programs here, as in a container without --privileged"
	fi
}

# keep_awake waits for a QEMU with -icount, and kills it after a time limit. QEMU 7.2 can sleep without a timer if its
# guest is idle, and SIGALRM only wakes it.
keep_awake() { # PID SECONDS
	local limit=$((SECONDS + $2))
	sleep 20 # SIGALRM would end a QEMU that is still starting
	while kill -ALRM "$1" 2>/dev/null; do
		[ $SECONDS -lt $limit ] || kill "$1"
		sleep 2
	done
}
