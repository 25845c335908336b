//go:build twokernel

package twokernel

import (
	"strings"
	"testing"
)

// The least memory that --memory takes must boot. The shortcuts of the boot must be over when the job starts.
func TestJobsUnderTheLeastMemory(t *testing.T) {
	withJob(t, "run --child").play(t, `job --memory 192M --cpus 2 -- sh -c '
		nproc
		read name kib unit < /proc/meminfo; [ $kib -lt 196608 ] && echo small
		read skips < /sys/module/cryptomgr/parameters/notests; echo $skips'`, "2\nsmall\nN")
}

// Users add devices to the printed command. This one is behind a second host bridge, and needs another module.
func TestJobsUnderAnEditedCommand(t *testing.T) {
	withJob(t, "run --child").play(t, `eval "$(job --print-command -- sh -c 'echo /dev/vport*')" \
		-device pxb-pcie,id=bridge,bus_nr=64,bus=pcie.0 -device pcie-root-port,id=slot1,bus=bridge \
		-device virtio-serial-pci,bus=slot1 -device virtserialport | tr -d 0-9`, "/dev/vportp")
}

// This boots no child. A tmpfs plays the cgroup of a container.
func TestJobsUnderAMemoryLimit(t *testing.T) {
	withJob(t, "run --child").play(t, `unshare --mount sh -c 'mount -t tmpfs limits /sys/fs/cgroup
for mib in 1024 300; do
	echo $((mib << 20)) > /sys/fs/cgroup/memory.max; job --print-command -- true | grep -o "size=[0-9]*M"
done'`, "size=512M\nsize=192M")
}

// This boots no child either. On Ubuntu, only root can read a kernel, so a run must know it as one of /boot.
func TestJobsUnderUbuntusLinkToAKernel(t *testing.T) {
	withJob(t, "run --child").play(t, `unshare --mount sh -c 'mount -t tmpfs boot /boot
install -m 600 /dev/null /boot/vmlinuz-6.8.0-1-generic; ln -s vmlinuz-6.8.0-1-generic /boot/vmlinuz
job --kernel /boot/vmlinuz --print-command -- true | grep -o "/boot/[a-z0-9.-]*"'`, "/boot/vmlinuz-6.8.0-1-generic")
}

// An emulated child can lose an interrupt if a reply arrives while it handles the last one. That needs QEMU and
// virtiofsd on two cores.
func TestFilesOfManyReaders(t *testing.T) {
	h := withJob(t, "run --child")
	qemu := h.do("command -v qemu-system-x86_64")
	cores := strings.Fields(h.do(`/usr/bin/python3 -c 'import os; print(*os.sched_getaffinity(0))'`))
	first, last := cores[0], cores[len(cores)-1]
	h.write(project+"/bin/qemu-system-x86_64", "#!/bin/sh\nexec taskset -c "+first+" "+qemu+` "$@"`)
	h.do("PATH=" + project + "/bin:$PATH")
	const readers = `for reader in 1 2 3 4; do
		dd if=data of=/dev/null bs=4k iflag=direct status=none && echo read &
	done; wait`
	for _, cpus := range []string{"1", "2"} {
		h.play(t, "truncate -s 160M data; chmod 644 data\n"+
			"taskset -c "+last+" job --cpus "+cpus+" -- sh -c '"+readers+"'", "read\nread\nread\nread")
	}
}
