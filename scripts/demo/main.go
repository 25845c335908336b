// Command demo gives a child kernel its network, with the commands of an operator, and checks
// the output of each step. Its tests run many more checks on the same stages.
//
// The host has separate network and mounts, or is a virtual machine. So the demo does not change this
// machine. `make demo` chooses the stage, and gets its files.
//
// usage: demo [FLAG...] [STAGE]
//
//	namespaces  `mknetd run --child` boots a kernel; the later children are namespaces (the default)
//	kernels     the host and its children are virtual machines, joined by vsock; this needs no privileges
//	hvsock      one child is a virtual machine, reached as a Firecracker guest is
//
// exit: 0 every step held, 1 one did not, 3 this machine's kernel cannot be the host
package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"

	"mknet/tests/lab/netlab"
	"mknet/tests/real/twokernel"
)

const exitUnfit = 3

type options struct {
	stage       string
	bin, kernel string
	vm          twokernel.Machine
}

func main() {
	var o options
	flag.StringVar(&o.bin, "bin", "bin", "directory with mknet's programs")
	flag.StringVar(&o.kernel, "kernel", "", "directory of kernel.sh, for run --child (default: BIN/kernels/6.1)")
	flag.StringVar(&o.vm.Images, "images", "", "directory of image.sh, for virtual machines (default: BIN/twokernel)")
	flag.Parse()
	o.stage = cmp.Or(flag.Arg(0), "namespaces")
	o.kernel = cmp.Or(o.kernel, o.bin+"/kernels/6.1")
	o.vm.Images = cmp.Or(o.vm.Images, o.bin+"/twokernel")
	o.vm.KVM = netlab.HasKVM()

	if o.stage == "kernels" {
		os.Exit(o.run())
	}
	netlab.Private(o.run)
}

// run plays the story, and returns the exit status.
func (o options) run() int {
	s := &show{out: os.Stdout}
	err := o.play(s)
	if err == nil {
		return min(s.failed, 1)
	}
	fmt.Fprintln(os.Stderr, "demo:", err)
	if errors.Is(err, errUnfit) {
		return exitUnfit
	}
	return 1
}

func (o options) play(s *show) error {
	bin, binErr := filepath.Abs(o.bin)
	kernel, kernelErr := filepath.Abs(o.kernel)
	if err := errors.Join(binErr, kernelErr); err != nil {
		return err
	}
	return playWith(o.vm, s, bin, o.stage, func(d *demo) {
		if o.stage == "namespaces" {
			d.childKernel = kernel
			d.checkHost()
		}
		d.story()
	})
}
