#!/usr/bin/env bash
# Installs, upgrades, removes and purges the Debian package of bin/dist while a pod runs.
# It changes this system, so use `make package`.
set -euxo pipefail
package=$(ls "$PWD"/bin/dist/*-"$(dpkg --print-architecture)".deb)

if [ "${1:-}" != alone ]; then
	apt-get update -qq
	apt-get install -y -qq --no-install-recommends "$package" iproute2 iputils-ping busybox >/dev/null
	exec unshare --net --mount "$0" alone
fi
mount -t sysfs sysfs /sys
mount -t bpf bpf /sys/fs/bpf
ip link set lo up
ip link add up0 type veth peer name up1
ip link set up0 up
ip link set up1 up
ip address add 192.0.2.2/24 dev up0
ip route add default via 192.0.2.1

start() { # like systemd
	mknetd serve &
	daemon=$!
	until mknetd endpoints; do sleep 0.2; done
}
reached() { ping -c 1 -W 5 10.66.0.2; }

useradd --create-home newcomer
su - newcomer -c 'mknetd --version'

start
ip netns add web
export CNI_CONTAINERID=web CNI_NETNS=/run/netns/web CNI_IFNAME=eth0 CNI_PATH=/opt/cni/bin
CNI_COMMAND=ADD /opt/cni/bin/mk-cni <<<'{"cniVersion": "1.0.0", "name": "mknet", "type": "mk-cni", "mode": "veth"}'
reached

echo 'names: {servers: [127.0.0.1]}' >/root/names.yaml
mknetd names --config /root/names.yaml &
resolver=$!
echo '{ingress: [{protocol: icmp}], egress: [{to: [{domain: allowed.test}]}]}' | mknetd policy set web -f -
filtered() { [[ $(ip netns exec web busybox nslookup -timeout=60 -retry=30 other.test 192.0.2.1 2>&1) == *NXDOMAIN* ]]; }
filtered

dpkg-deb --raw-extract "$package" /tmp/new
sed -i 's/^Version: .*/&+new/' /tmp/new/DEBIAN/control
dpkg-deb -Zgzip -z1 --build /tmp/new /tmp/new.deb
dpkg --install /tmp/new.deb
su - newcomer -c 'mknetd --version'
kill -HUP $resolver
kill $daemon && wait $daemon
filtered
reached
start

kill $daemon && wait $daemon
kill $resolver && wait $resolver
dpkg --remove mknet
reached

dpkg --purge mknet
if reached; then exit 1; fi
rest=$(iptables-save | grep -i mk; ip link | grep lxc; find /etc /opt /run /sys/fs/bpf /usr /var/lib -xdev -iname '*mknet*' -o -name mk-cni) || true
[ -z "$rest" ] || { echo "left behind: $rest"; exit 1; }
