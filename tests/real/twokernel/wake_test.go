//go:build twokernel

package twokernel

import (
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

// TestWake parks a real kernel under each example runtime. It logs how long a client waits for its page, from its
// first packet, which comes before the resume.
func TestWake(t *testing.T) {
	const rounds = 5
	h := privateHost(t)
	h.serve("mknetd")
	examples, err := filepath.Abs("../../../shim/examples")
	netlab.Must(t, err)
	h.do("go build -C " + examples + "/runtime -o $PWD/runtime . && export CNI_PATH=" + binDir(t))
	p := h.page()
	h.do(p.pack)
	h.write("qemu.sh", p.qemu+`exec "${qemu[@]}" -initrd child.cpio -append "console=ttyS0 quiet panic=-1 $CMDLINE"`)

	// fetch connects once, and never again.
	fetch := func() float64 {
		out := h.do(`curl -sS --max-time 600 -w '%{time_total}' http://127.0.0.1:8080`, "hello from the child")
		_, last, _ := strings.CutLast(out, "\n")
		seconds, err := strconv.ParseFloat(last, 64)
		netlab.Must(t, err)
		return seconds
	}
	for name, runtime := range map[string]string{"Go": "./runtime", "runtime.sh": "bash " + examples + "/runtime.sh"} {
		h.start("exec " + runtime + " --wake --allow=example.org:80 --publish=8080:80 " +
			"web hvsock:///run/vsock:1023 bash qemu.sh")
		h.await("curl -sS --max-time 5 http://127.0.0.1:8080", "hello from the child")
		var awake, parked []float64
		for range rounds {
			awake = append(awake, fetch())
			h.do("kill -USR1 $run")
			h.await("grep State: /proc/$(busybox pidof qemu-system-x86_64)/status", "stopped")
			h.do("sleep 1; mknetd endpoints", "parked")
			parked = append(parked, fetch())
		}
		slices.Sort(awake)
		slices.Sort(parked)
		t.Logf("%s: seconds until the answer: parked %.3f, awake %.3f", name, parked, awake)
		h.do("kill $run")
		h.wait(0, "usage: ")
		h.do("rm -r /run/vms")
	}
}
