package doctor

import (
	"fmt"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// A thread without capabilities stands for a kernel without the features.
func TestProbesNoticeARefusal(t *testing.T) {
	suite.Root(t)
	runtime.LockOSThread() // the thread ends with the test
	var none [2]unix.CapUserData
	netlab.Must(t, unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]))
	found := fmt.Sprint(lacking(features...), lacking(nfTables))
	netlab.Contains(t, found, "refuses a veth pair", "refuses an eBPF program on a link", "refuses nf_tables")
}
