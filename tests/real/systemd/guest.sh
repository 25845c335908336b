#!/usr/bin/env bash
# The steps of `make systemd`. run.sh calls them in the guest, one after the other.
#
# usage: guest.sh STEP
set -euxo pipefail
export DEBIAN_FRONTEND=noninteractive
config=/etc/mknetd/config.yaml docs=/usr/share/doc/mknet

not() { if "$@"; then return 1; fi; } # set -e ignores "!"
eventually() {
	local limit=$((SECONDS + 180))
	until "$@"; do [ $SECONDS -lt $limit ] && sleep 1 || return; done
}
property() { systemctl show --value -p "$1" mknetd; }
unit_is() { [ "$(property UnitFileState) $(property ActiveState)" = "$*" ]; }
logged() { journalctl -u mknetd -o cat "${@:2}" | grep -E "$1"; }
add_pod() { # NAME [KEYS]
	local keys=${2:-'"mode": "veth"'}
	ip netns add "$1"
	CNI_COMMAND=ADD CNI_CONTAINERID=$1 CNI_NETNS=/run/netns/$1 CNI_IFNAME=eth0 CNI_PATH=/opt/cni/bin \
		/opt/cni/bin/mk-cni <<<'{"cniVersion": "1.0.0", "name": "mknet", "type": "mk-cni", '"$keys}"
}
# The router has no route to pods, so a reply also proves the masquerade.
reaches_outside() { ip netns exec "$1" curl -fsS -m 15 http://198.51.100.1; }
refuses_other_host() { ip netns exec "$1" curl -4sS -m 60 -H 'Host: other.test' http://allowed.test | grep 'does not allow'; }
# The zone in firewalld is the operator's.
no_files_left() { [ -z "$(find /etc /opt /usr /var/lib -xdev -iname '*mknet*' ! -path '/etc/firewalld/*' -o -name mk-cni)" ]; }
nothing_left() {
	no_files_left
	local kernel
	kernel=$(iptables-save; nft list tables; ip link; ls /sys/fs/bpf)
	not grep -iE 'mknet|lxc|mkv|mkd' <<<"$kernel"
}

step_install() {
	# Cloud images have such a file.
	printf '[Match]\nType=ether\n[Network]\nDHCP=yes\n' >/etc/systemd/network/20-all.network
	networkctl reload
	apt-get install -y ./mknet.deb
	mknetd endpoints # without a wait
	unit_is enabled active
	mknetd doctor
	[ "$(dpkg-query -W -f '${Installed-Size}' mknet)" -gt 10000 ]
	[ -z "$(dpkg --verify mknet)" ]
	ls $docs/docs/policy.md $docs/spec/api.md
	[ -z "$(systemd-analyze verify mknetd.service mknetd-names.service 2>&1)" ]
}

step_kernel() {
	uname -r
	mknetd verifier-check
}

# The example of docs/containers.md prints the lines that the page shows.
step_containers() {
	blocks() { sed -n '/^## containerd$/,/^## /p' $docs/docs/containers.md | sed -n '/^```'"$1"'$/,/^```$/{/^```/!p}'; }
	# The address depends on the steps that have run before.
	generation() { sed -E 's/[0-9a-f]{12}$/GENERATION/; s/10\.66\.0\.[0-9]/ADDRESS/'; }
	bash -ec "$(blocks sh)" 2>&1 | tee /dev/stderr | generation >printed
	grep -x hello printed
	blocks text | generation | diff - printed
}

step_networkd() {
	add_pod a
	unmanaged() { networkctl list "$1" | grep unmanaged; }
	eventually unmanaged 'lxc*'
	systemctl restart systemd-networkd
	eventually reaches_outside a
	not logged event=repaired
	# The link of doctor's probe lives too briefly for networkctl.
	ip link add lxc-probe up type veth peer mknet-probe
	eventually unmanaged lxc-probe
	ip link del lxc-probe
}

step_provision() {
	curl -sS --fail-with-body --unix-socket /run/mknetd.sock http://mknetd/v1/provision --json \
		'{"network": "vms", "containerID": "vm", "ifName": "eth0", "sandboxID": "vm", "sandboxGeneration": "1"}'
	systemctl restart mknetd
	nsenter --net="$(echo /run/netns/mk-*)" ip link show eth0
	mknetd doctor --check objects
	mknetd endpoints | grep '^vm .* READY '
	networkctl list 'mkv*' | grep unmanaged
}

# A veth plays the NIC of a child kernel. networkd must leave it alone, as the docs say.
step_guests() {
	add_pod tap '"mode": "tap", "tap": {"owner": 1000}'
	printf '[Match]\nName=mk-web-0\n[Link]\nUnmanaged=yes\n' >/etc/systemd/network/05-web.network
	networkctl reload
	ip netns add child
	ip link add mk-web-0 address 06:00:00:00:00:07 type veth peer name ens1 address 06:00:00:00:00:07 netns child
	add_pod nic '"mode": "netdev", "device": "mk-web-0"'
	unmanaged() { networkctl list 'mkd*' | grep unmanaged; }
	eventually unmanaged
	systemctl restart mknetd
	printf '#!/bin/sh\n[ $1 != bound ] || { ip addr add $ip/$mask dev ens1; ip route add default via $router; }\n' | install /dev/stdin lease
	ip -n child link set ens1 up
	ip netns exec child busybox udhcpc -fqn -t 60 -i ens1 -s "$PWD/lease"
	eventually reaches_outside child
	mknetd doctor --check objects,health
}

step_names() {
	eventually systemctl is-active mknetd-names
	add_pod named
	echo allowed.test:80 | mknetd policy set named -f -
	by_name() { ip netns exec named curl -4fsS -m 60 "http://$1.test"; }
	not reaches_outside named
	eventually by_name allowed
	not by_name other
	refuses_other_host named
	worker() { pgrep -u nobody -fx mknetd-names; }
	old=$(worker)
	systemctl reload mknetd-names
	replaced() { worker && [ ! -d "/proc/$old" ]; }
	eventually replaced
	by_name allowed
	[ "$(systemctl show --value -p NRestarts mknetd-names)" = 0 ]
	systemctl stop mknetd-names
	not mknetd doctor --check names
	systemctl start mknetd-names
	mknetd doctor --check names
	mknetd policy remove named
}

step_restart() {
	rm -f restarted
	(until [ -e restarted ]; do ip netns exec a ping -c 5 -i 0.2 -W 30 198.51.100.1; done >pings) &
	systemctl restart mknetd
	touch restarted
	wait $!
	# ping may miss its last reply on a slow machine, but the kernel counts it.
	no_loss() { ip netns exec a nstat -asz | awk '/^IcmpOutEchos / { sent = $2 } /^IcmpInEchoReps / { got = $2 } END { print got, "of", sent; exit !(sent > 0 && got == sent) }'; }
	eventually no_loss
}

# Go ends after SIGQUIT as it does after a panic.
step_crash() {
	kill -QUIT "$(property MainPID)"
	restarted() { [ "$(property NRestarts)" = 1 ] && unit_is enabled active; }
	eventually restarted
}

# By default systemd gives up after five starts in 10 s.
step_failing_starts() {
	for unit in mknetd mknetd-names; do
		mkdir -p /run/systemd/system/$unit.service.d
		printf '[Service]\nExecStartPre=test ! -e /run/broken\n' >/run/systemd/system/$unit.service.d/broken.conf
	done
	systemctl daemon-reload
	touch /run/broken
	not systemctl restart mknetd mknetd-names
	tried() { [ "$(systemctl show --value -p NRestarts "$1")" -ge 12 ]; }
	eventually tried mknetd
	eventually tried mknetd-names
	rm -r /run/broken /run/systemd/system/mknetd*.service.d
	eventually systemctl is-active mknetd
	eventually systemctl is-active mknetd-names
	systemctl daemon-reload
	systemctl restart mknetd mknetd-names # later steps count restarts
}

step_nftables() {
	systemctl restart nftables # flushes all rules
	eventually reaches_outside a
	eventually mknetd doctor --check objects
}

step_journal() {
	mkdir -p /etc/mknetd/policy.d
	echo 'kind: [' >/etc/mknetd/policy.d/wrong.yaml
	eventually logged wrong.yaml -p warning
	rm /etc/mknetd/policy.d/wrong.yaml
	logged '^level=INFO msg=serving' -p info
	not logged level=INFO -p warning
	not logged '^time=|err=<nil>'
	not logged 'not permitted' # the unit lacks a capability
}

times_out() {
	local status=0
	reaches_outside "$1" || status=$?
	[ $status = 28 ]
}

step_ufw() {
	ufw allow 22/tcp
	ufw --force enable
	eventually reaches_outside a
	ufw route deny from 10.66.0.0/16
	eventually times_out a
}

step_after_reboot() {
	unit_is enabled active
	[ "$(mknetd endpoints | wc -l)" = 1 ]
	mknetd policy get sg web
	systemctl is-active mknetd-names
	add_pod a
	times_out a
	ufw route delete deny from 10.66.0.0/16
	eventually reaches_outside a
	mknetd doctor
}

# pods_work checks a pod without a list, and one with a list.
pods_work() {
	eventually reaches_outside a
	eventually ip netns exec listed curl -4fsS -m 15 http://allowed.test
	refuses_other_host listed
}

step_docker() {
	add_pod listed '"mode": "veth", "list": {"entries": ["allowed.test:80"]}'
	ufw disable
	systemctl start docker
	pods_work
	eventually mknetd doctor
	systemctl stop docker docker.socket
}

# The step pastes doctor's advice.
step_firewalld() {
	systemctl start firewalld
	eventually not reaches_outside a
	mknetd doctor | tee findings || true
	advice=$(grep -om 1 'firewall-cmd --.*--reload' findings)
	bash -ec "$advice"
	pods_work
	eventually mknetd doctor
}

step_closed_port() {
	systemctl is-active closed-port || systemd-run --unit closed-port busybox httpd -f -p 7777 -h /etc
	eventually curl -fsS http://localhost:7777/hostname
}

step_wrong_configuration() {
	cp $config good.yaml
	echo 'mtuu: 1400' >>$config
	not systemctl restart mknetd
	eventually unit_is enabled failed
	[ "$(property NRestarts)" = 0 ]
	eventually logged mtuu -p err
	start_with_good_configuration
}

# mknetd can read /root, and is not ready before it has. With endpoints it would not join a cluster.
step_wrong_kubeconfig() {
	cp $config good.yaml
	echo 'not a kubeconfig' >/root/kubeconfig
	echo 'kubernetes: {kubeconfig: /root/kubeconfig}' >$config
	not systemctl restart mknetd
	eventually logged /root/kubeconfig -p err
	not logged 'kubeconfig.*no such file'
	start_with_good_configuration
}

start_with_good_configuration() {
	cp good.yaml $config
	systemctl stop mknetd
	systemctl reset-failed mknetd
	systemctl start mknetd
}

step_upgrade() {
	before=$(property MainPID)
	dpkg -i mknet.deb
	unit_is enabled active
	[ "$(property MainPID)" != "$before" ]
	systemctl disable --now mknetd
	dpkg -i mknet.deb
	unit_is disabled inactive
	systemctl enable mknetd
	dpkg -i mknet.deb
	unit_is enabled inactive
	systemctl start mknetd
}

step_remove() {
	apt-get remove -y mknet
	not pgrep -x mknetd
	reaches_outside a
	dpkg -i mknet.deb
	unit_is enabled active
	mknetd endpoints a
}

step_purge() {
	echo 'mtuu: [' >>$config
	dpkg --purge mknet
	nothing_left

	dpkg -i mknet.deb
	unit_is enabled active
	add_pod b
	rm $config
	dpkg --remove mknet
	rm -r /var/lib/mknet
	dpkg --purge mknet
	nothing_left

	# Builders of images forbid the start of daemons in this way.
	printf '#!/bin/sh\nexit 101\n' | install /dev/stdin /usr/sbin/policy-rc.d
	dpkg -i mknet.deb
	unit_is enabled inactive
	dpkg --remove mknet
	rm -r /var/lib/mknet-purge
	dpkg --purge mknet
	no_files_left
}

"step_$1"
