#!/usr/bin/env bash
# The steps of `make arm64` inside its guest, which has no NIC. A namespace plays the internet.
#
# usage: guest.sh boot STEP...    as the first process
#        guest.sh STEP
export PATH=/usr/sbin:/usr/bin HOME=/root
site=203.0.113.7

not() { if "$@"; then return 1; fi; } # set -e ignores "!"
eventually() {
	local limit=$((SECONDS + 120))
	until "$@"; do [ $SECONDS -lt $limit ] && sleep 1 || return; done
}
start() { setsid -f "$@" </dev/null &>>/run/servers.log; }

step_boot() {
	local name
	mount -t proc proc /proc
	mount -t sysfs sysfs /sys
	mount -t cgroup2 cgroup2 /sys/fs/cgroup
	mount -t devtmpfs dev /dev
	mount -t tmpfs -o mode=755 run /run
	mount --make-rshared /
	mkdir /dev/pts /dev/shm
	mount -t devpts pts /dev/pts
	ln -s /proc/self/fd /dev/fd
	echo "$(uname -rm), with pages of $(getconf PAGESIZE) bytes"
	for name in internet "$@"; do
		if ! bash "$0" "$name" &>/run/step.log; then
			echo "FAIL  $name"
			tail -n 40 /run/step.log /run/servers.log
			busybox poweroff -f
		fi
		echo "ok    $name"
	done
	echo 'all steps have passed'
	busybox poweroff -f
}

step_internet() {
	ip link set lo up
	ip netns add internet
	ip link add up0 up type veth peer name wan netns internet
	ip address add 203.0.113.10/24 dev up0
	ip route add default via $site
	ip -n internet -batch - <<<"link set lo up"$'\n'"address add $site/24 dev wan"$'\n'"link set wan up"
	echo "nameserver $site" >/etc/resolv.conf
	mkdir /run/www
	head -c 200K /dev/urandom >/run/www/file
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=site -keyout /run/key -out /run/crt
	start ip netns exec internet dnsmasq -k -C /dev/null -u root --pid-file= -R -h --local=/test/ --host-record=ok.test,bad.test,$site
	start ip netns exec internet busybox httpd -f -h /run/www
	start ip netns exec internet socat OPENSSL-LISTEN:443,fork,verify=0,key=/run/key,cert=/run/crt TCP:127.0.0.1:80
	eventually downloads https://ok.test
}

step_install() {
	dpkg --force-depends -i /root/mknet.deb # dpkg knows none of the unpacked packages
	modprobe tun                            # udev would make its device
	start mknetd serve
	start mknetd names
	eventually mknetd ready
}

downloads() { "${@:2}" curl -4fsSk -m 20 "$1/file" | cmp - /run/www/file; } # URL [PREFIX...]

# has_list checks the list ok.test:80,443 in a namespace.
has_list() { # NAMESPACE
	local inside=(ip netns exec "$1")
	eventually downloads https://ok.test "${inside[@]}"
	eventually downloads http://ok.test "${inside[@]}"
	not "${inside[@]}" curl -4fsSk -m 20 --resolve bad.test:443:$site https://bad.test/file -o /dev/null
	"${inside[@]}" curl -4sS -m 20 -H 'Host: bad.test' http://ok.test | grep 'does not allow bad.test'
}

add() { # NAME MODE
	ip netns add "$1"
	CNI_COMMAND=ADD CNI_CONTAINERID=$1 CNI_NETNS=/run/netns/$1 CNI_IFNAME=eth0 CNI_PATH=/opt/cni/bin \
		/opt/cni/bin/mk-cni <<<'{"cniVersion": "1.0.0", "name": "mknet", "type": "mk-cni", "mode": "'"$2"'"}'
}

step_pod() {
	add pod veth
	downloads http://bad.test ip netns exec pod
	mknetd policy set pod -f - <<<ok.test:80,443
	has_list pod
}

# A namespace plays the child's kernel.
step_child() {
	add child multikernel
	ip netns add kernel
	mk-shim token /run/token
	echo '{"sandboxID": "child", "sandboxGeneration": "1"}' >/run/identity.json
	start ip netns exec kernel mk-agent run --listen unix:///run/agent.sock --identity /run/identity.json --token /run/token \
		--resolv-conf none
	start mk-shim run --network mknet --container-id child --ifname eth0 --sandbox-id child --sandbox-generation 1 \
		--agent unix:///run/agent.sock --token /run/token
	eventually downloads http://bad.test ip netns exec kernel
	mknetd policy set child -f - <<<ok.test:80,443
	has_list kernel
}

step_job() {
	install -d -o nobody /srv/project
	cd /srv/project
	mknetd run --strict --allow ok.test:80,443 -- sh -c 'curl -4fsSk -o a https://ok.test/file &&
		curl -4fsS -o b http://ok.test/file && ! curl -4fsSk https://bad.test && ! touch /srv/outside'
	cmp a /run/www/file
	cmp b /run/www/file
	mknetd doctor
}

step_initrd() {
	mknetd child initrd -- /usr/bin/busybox sh -c \
		'busybox uname -m; busybox wget -qO- http://example.org; busybox wget -qO- http://example.com || echo refused' >/dev/vdb
	sync /dev/vdb
}

step_datapath() {
	MKNET_REQUIRE=all /root/datapath.test -test.timeout 1h \
		-test.run '^Test(FromContainer|ToContainer|NearMiss|PodToPod|PolicySemantics|PolicyOnGSO|TCPConnection|TraceSync$)'
}

[ "$1" = boot ] || set -euxo pipefail
"step_$1" "${@:2}"
