# Boots the guest of vm.go, which sets the variables. The shim already dials $DIR/agent.

passt --foreground --quiet --runas 0 --ipv4-only --socket "$DIR/passt" --address 10.9.0.2 --netmask 24 --gateway 10.9.0.1 &
vhost-device-vsock --socket "$DIR/vsock" --uds-path "$DIR/ports" --tx-buffer-size 1048576 &
until [ -S "$DIR/passt" ] && [ -S "$DIR/vsock" ]; do sleep 0.1; done

cat > "$DIR/guest" <<GUEST
modprobe -a virtio_net vmw_vsock_virtio_transport
ip link set eth0 mtu 1400 up; ip address add $ADDRESS/30 dev eth0
ip link set eth1 mtu 65520 up; ip address add 10.9.0.2/24 dev eth1
mk-agent run --cmdline $DIR/child/cmdline --state-dir /tmp/agent --resolv-conf none > /dev/console 2>&1 &
sleep 5; echo booted
until ping -c 1 -W 1 -I mkn0 $SERVER &> /dev/null; do sleep 1; done
for round in \$(seq $ROUNDS); do $BENCH vm-sample eth0=$GATEWAY eth1=10.9.0.1 mkn0=; done
GUEST

export QEMU_FLAGS="-netdev tap,id=tap,ifname=tap0,script=no,downscript=no -device virtio-net-pci,netdev=tap,romfile=,mac=$MAC
	-netdev stream,id=passt,server=off,addr.type=unix,addr.path=$DIR/passt -device virtio-net-pci,netdev=passt,romfile=
	-chardev socket,id=vsock,path=$DIR/vsock -device vhost-user-vsock-pci,chardev=vsock"
# vhost-device-vsock loses its worker if the shim dials while the guest's driver starts.
timeout 20m nsenter --net=/run/netns/vm tests/real/twokernel/on-kernel.sh "$KERNEL" bash -e "$DIR/guest" | while read -r line; do
	[ "$line" != booted ] || ln -s ports "$DIR/agent"
	echo "$line"
done
