# The variants of job.go. $BIN has the programs, $OLDER may have another build, and $KERNEL is a name in $BIN/kernels.

kernel=/mnt/bin/kernels/$KERNEL

as_user() { setpriv --reuid bench --regid 65534 --clear-groups env HOME=/mnt/home USER=bench LOGNAME=bench "$@"; }

# must_print TEXT passes its input on, and fails if that lacks TEXT.
must_print() {
	local output
	output=$(cat)
	echo "$output"
	[[ $output == *"$1"* ]]
}

in_child() { mknetd run --child --kernel "$kernel" --user bench ${ALLOW:+--allow "$ALLOW"} -- "$@"; }

in_cached() { mknetd run --child --kernel "$kernel" --user bench --cache-files -- "$@"; }

in_older() { PATH=/mnt/older:$PATH in_child "$@"; }

# start_idle_job returns when a job sleeps in the repository.
start_idle_job() {
	mkfifo /run/idle
	env -C /mnt/repository mknetd run --child --kernel "$kernel" --user bench -- sh -c 'echo; exec sleep 1d' > /run/idle &
	idle_job=$!
	exec {idle_output}< /run/idle
	read -ru "$idle_output"
}

stop_idle_job() {
	kill "$idle_job" || return
	wait "$idle_job" || true # its status is that of the signal
}

# A namespace plays the child, over a Unix socket. That shows the cost of mknet without that of the emulation.
in_namespace() {
	mknetd child run job --agent unix:///run/job.sock ${ALLOW:+--allow "$ALLOW"} --exec "${*@Q}" -- unshare --net bash -c \
		'echo "$0" > /run/cmdline; exec mk-agent run --cmdline /run/cmdline --state-dir "$(mktemp -d -p /run)" --resolv-conf none' '{cmdline}'
}

# in_virtme FLAG... -- COMMAND. QEMU opens its streams again by their names in /proc, so the pipes must be the user's.
in_virtme() {
	local root=/mnt/bin/virtme-ng
	local path=/usr/bin:/usr/sbin:$root/usr/bin
	[ -x /usr/libexec/virtiofsd ] || path+=:$root/fallback
	as_user PATH=$path PYTHONPATH=$root/usr/lib/python3/dist-packages PYTHONPYCACHEPREFIX=/mnt/home/python \
		bash -o pipefail -c ': | vng "$@" 2>&1 | cat' - \
		--run /mnt/kernel/vmlinuz --cpus 1 --user bench --busybox $root/usr/bin/busybox "$@"
}

# serve_files SOCKET
serve_files() {
	[ ! -x /usr/libexec/virtiofsd ] || exec /usr/libexec/virtiofsd --socket-path "$1" --shared-dir /run/root --sandbox chroot
	exec /usr/lib/qemu/virtiofsd --socket-path="$1" -o source=/run/root,sandbox=chroot --rlimit-nofile=0
}

# bare_qemu is the QEMU of in_child without vsock. busybox mounts the same files, runs true, and powers off.
bare_qemu() {
	rm -f /run/files /run/writable
	serve_files /run/files &
	serve_files /run/writable &
	until [ -S /run/files ] && [ -S /run/writable ]; do sleep 0.002; done
	eval "$qemu" | must_print has-run
}

# git_status DIRECTORY VARIANT... starts the variant in that directory. It fails unless git finds the changed file.
git_status() (
	cd "$1" && GIVEN=/mnt/repository "${@:2}" git -C /mnt/repository status | must_print 'modified:   99/99'
)

# build VARIANT compiles, links and runs the program of prepare_build.
build() (
	cd /mnt/source && rm -f ./*.o sum && "$1" sh -c 'make -s && ./sum' | must_print 'sum 55'
)

# refresh_index undoes a guest's changes to the index, so that each run finds it as the host's git leaves it.
refresh_index() { as_user git -C /mnt/repository status; }

# prepare puts all files below /mnt, because virtme-ng hides /run, and the user may not reach $BIN.
prepare() {
	mkdir -p /run/stage/{bin,older,kernel/lib} && mount --rbind "$BIN" /run/stage/bin &&
		mount --rbind "${OLDER:-$BIN}" /run/stage/older && mount --rbind /run/stage /mnt || return
	PATH=/mnt/bin:$PATH
	echo bench:x:64123:65534::/mnt/home:/bin/sh | cat /etc/passwd - > /run/passwd &&
		mount --bind /run/passwd /etc/passwd &&
		install -d -o bench /mnt/{home,project,repository,source} && cd /mnt/project || return
	mknetd serve &> /run/mknetd.log &
	mknetd names &> /run/names.log &
	in_child true
}

# prepare_site starts a peer behind the host's NAT. It reads a size, sends that many zeros, and then takes all input.
prepare_site() {
	ip netns add site && ip link add site0 up type veth peer name down0 netns site &&
		ip addr add 203.0.113.1/24 dev site0 && ip route replace default via 203.0.113.7 &&
		ip -n site addr add 203.0.113.7/24 dev down0 && ip -n site link set down0 up || return
	ip netns exec site socat TCP-LISTEN:9,fork SYSTEM:'read size; head -c $size /dev/zero; [ $size != 0 ] || cat > /dev/null',nofork &
}

# over_tcp VARIANT SIZE SCRIPT runs a job that has a connection to that peer as its input and output.
over_tcp() { ALLOW=203.0.113.7:9 "$1" bash -ec "exec <> /dev/tcp/203.0.113.7/9 >&0; echo $2; exec $3"; }

# prepare_virtme gives the kernel the layout of an installed one. The first run also compiles the Python modules.
prepare_virtme() {
	cp -r "$kernel/vmlinuz" "$kernel/kernel/lib" /mnt/kernel &&
		depmod -b /mnt/kernel "$(ls /mnt/kernel/lib/modules)" &&
		in_virtme -- uname -r | must_print "$(ls /mnt/kernel/lib/modules)"
}

# prepare_git dates the files back, because git reads each file that is as new as the index.
prepare_git() {
	as_user bash -ec 'cd /mnt/repository
		mkdir {00..99}
		for file in {00..99}/{00..99}; do echo $file > $file; done
		touch -d yesterday */*
		git init -q
		git add .
		git -c user.name=bench -c user.email=bench@example.org -c gc.auto=0 commit -qm files
		git gc -q
		echo changed >> 99/99'
}

# prepare_build writes a C program of eleven small files.
prepare_build() (
	cd /mnt/source || exit
	for n in {1..10}; do
		printf '#include <stdlib.h>\nint part%d(void) { return atoi("%d"); }\n' "$n" "$n" > "part$n.c"
	done
	{
		echo '#include <stdio.h>'
		printf 'int part%d(void);\n' {1..10}
		echo "int main(void) { printf(\"sum %d\\n\", 0$(printf ' + part%d()' {1..10})); }"
	} > sum.c
	echo sum: sum.o part{1..10}.o > Makefile
)

prepare_qemu() {
	mkdir -p /run/root/usr /run/bare/new || return
	mount -o bind,ro /usr /run/root/usr && ln -s usr/{bin,lib,lib64} /run/root || return

	qemu=$(mknetd run --child --kernel "$kernel" --print-command -- true | sed -e 's/.* -- //' -e 's/ {cmdline}//' \
		-e "s/ -chardev '[^']*vsock[^']*'//; s/ -device '[^']*vsock[^']*'//" \
		-e "s|{virtiofs}|/run/files|; s|{virtiofs-writable}|/run/writable|" \
		-e "s|{kernel}|$kernel/vmlinuz|; s|{initrd}|/run/bare.cpio|") || return
	(
		cd /run/bare
		mknetd child initrd --kernel "$kernel/kernel" --module virtiofs 2> /dev/null | busybox cpio -id 2> /dev/null
		rm -f init mknet/mk-agent mknet/modules/*{tun,vsock,console,mmio}*
		cp "$(command -v busybox)" .
		for library in $(ldd "$(command -v busybox)" 2>/dev/null | grep -o '/[^ ]*'); do install -D "$library" ".$library"; done
		printf '%s\n' '#!/busybox sh' 'for m in /mknet/modules/*; do /busybox insmod $m; done 2> /dev/null' \
			'/busybox mount -t virtiofs host /new && /busybox chroot /new /bin/true && echo has-run' '/busybox poweroff -f' > init
		chmod +x init
		find . | busybox cpio -o -H newc > /run/bare.cpio 2> /dev/null
	)
}
