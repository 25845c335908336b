package kerf

import (
	_ "embed"
	"fmt"
	"os"
	"strings"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

//go:embed harness.py
var harness []byte

// python is Debian's, which finds the libraries of packages.txt.
const python = "/usr/bin/python3"

// realKerf is the program kerf. Without CAP_SYS_BOOT in its bounding set, neither it nor a program that it starts can
// use kexec_file_load or reboot. Its own mounts show it the lab's hardware, and hide the machine's /var/lib/kerf.
const realKerf = `#!/bin/sh
exec unshare --mount sh -ec '
for file in cpuinfo meminfo iomem; do mount -n --bind "$0/hardware/$file" "/proc/$file"; done
mount -n --bind "$0/hardware/system" /sys/devices/system
mount -n -t tmpfs none /sys/firmware
mount -n -t tmpfs none /var/lib
exec setpriv --bounding-set -sys_boot --inh-caps -sys_boot ` + python + ` "$0/real/harness.py" "$0" "$@"
' ` + Dir + ` "$@"
`

// installScript copies the package, so that Python's cache stays out of the checkout. kerf's init is never built,
// because it would use the machine's vsock.
const installScript = `set -e
cd "$0"
cp -r "$1/src/kerf" real/
echo 'not played' >real/kerf/data/kerf-init
mkdir -p hardware/system/node/node0
for cpu in $(seq 0 $(($2 - 1))); do
	mkdir -p hardware/system/cpu/cpu$cpu/topology hardware/system/node/node0/cpu$cpu
done
echo "0-$(($2 - 1))" >hardware/system/node/node0/cpulist
echo 'MemTotal: 16777216 kB' >hardware/meminfo
: >hardware/iomem`

// cpus is the size of the machine that the real kerf sees.
const cpus = 8

// installRealKerf replaces the mock by the checkout.
func (h *Host) installRealKerf() {
	if _, err := netlab.Try(python, "-c", "import click, libfdt, pyudev, yaml"); err != nil {
		suite.Missing(h.t, err, "scripts/setup.sh tests/lab/kerf/packages.txt")
	}
	netlab.Shell(h.t, installScript, Dir, os.Getenv(checkoutVariable), fmt.Sprint(cpus))
	var cpuinfo strings.Builder
	for cpu := range cpus {
		fmt.Fprintf(&cpuinfo, "processor : %d\nphysical id : 0\ncore id : %[1]d\napicid : %[1]d\n\n", cpu)
	}
	netlab.Must(h.t, os.WriteFile(Dir+"/hardware/cpuinfo", []byte(cpuinfo.String()), 0o644))
	netlab.Must(h.t, os.WriteFile(Dir+"/real/harness.py", harness, 0o644))
	netlab.Must(h.t, os.WriteFile(binDir+"/kerf", []byte(realKerf), 0o755))
}
