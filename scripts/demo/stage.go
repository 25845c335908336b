package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"

	"mknet/tests/lab/process"
	"mknet/tests/real/twokernel"
	"mknet/tests/real/twokernel/vsock"
)

// Port of mk-agent in a child with a vsock device, and the child's CID.
const (
	agentPort = 1023
	childCID  = 42
)

// demo is one run on one stage.
type demo struct {
	*show
	dir, bin string
	vm       twokernel.Machine
	primary  *machine
	children [2]*child
	vsock    []*vsock.Guest
	// childKernel is a directory of kernel.sh, for `mknetd run --child`; may be empty.
	childKernel string
}

// playWith runs a story on a stage. vm describes its virtual machines.
func playWith(vm twokernel.Machine, s *show, bin, stage string, story func(*demo)) (err error) {
	parent := "/run" // that of the private host
	if stage == "kernels" {
		parent = os.TempDir()
	}
	dir, err := os.MkdirTemp(parent, "demo-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	d := &demo{show: s, bin: bin, dir: dir, vm: vm}
	failed := s.failed
	defer func() {
		if r := recover(); r != nil {
			e, ok := r.(error)
			if !ok {
				panic(r)
			}
			err = e
		}
		d.close((err != nil && !errors.Is(err, errUnfit)) || s.failed > failed)
	}()
	for i := range d.children {
		name := fmt.Sprintf("child%d", i+1)
		d.children[i] = &child{name: name, netns: "cni-" + name, listen: "unix:///run/" + name + ".sock", dial: "unix:///run/" + name + ".sock", boot: d.bootNamespace}
	}
	one, two := d.children[0], d.children[1]
	switch stage {
	case "namespaces":
		d.primary, err = d.private()
	case "hvsock":
		one.listen, one.dial = fmt.Sprintf("vsock://any:%d", agentPort), fmt.Sprintf("hvsock://%s/child1:%d", dir, agentPort)
		one.boot = d.bootKernel
		if err = d.plug("child1", "", childCID); err == nil {
			d.primary, err = d.private()
		}
	case "kernels":
		one.listen, one.dial = fmt.Sprintf("vsock://any:%d", agentPort), fmt.Sprintf("vsock://%d:%d", childCID, agentPort)
		one.boot = d.bootKernel
		two.listen, two.dial, two.allow = one.listen, fmt.Sprintf("vsock://1:%d", agentPort), 1 // the host's own kernel
		if err = errors.Join(d.plug("child1", "", childCID), d.plug("host", dir+"/child1", 3)); err == nil {
			d.primary, err = d.kernel("host")
		}
	default:
		return fmt.Errorf("there is no stage %q", stage)
	}
	if err != nil {
		return err
	}
	story(d)
	return nil
}

// private starts the private host on this machine's kernel.
func (d *demo) private() (*machine, error) {
	cmd := exec.Command("bash", "-o", "pipefail")
	cmd.Env = append(os.Environ(), "PATH="+d.bin+":"+d.bin+"/tools:"+os.Getenv("PATH"), "no_proxy=*")
	cmd.Dir = "/"
	shell, err := process.StartShell(d.dir+"/host.log", cmd)
	return &machine{Shell: shell, name: "host"}, err
}

// kernel boots a virtual machine.
func (d *demo) kernel(name string) (*machine, error) {
	shell, kernel, err := d.vm.Boot(d.dir+"/"+name+".qemu", d.dir+"/"+name+".log")
	if err != nil && d.vm.KVM { // the device also opens if another hypervisor holds the CPU
		fmt.Fprintf(d.out, "   (QEMU will emulate the CPU, because with KVM %v)\n", err)
		d.vm.KVM = false
		return d.kernel(name)
	}
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(d.out, "   (%s boots %s)\n", name, kernel)
	return &machine{Shell: shell, name: name}, nil
}

// plug makes the vsock device of a virtual machine.
func (d *demo) plug(name, peer string, cid uint64) error {
	g, err := vsock.Listen(vsock.Config{QEMU: d.dir + "/" + name + ".qemu", Socket: d.dir + "/" + name, Peer: peer, CID: cid})
	d.vsock = append(d.vsock, g)
	return err
}

// close stops the machines. After a failure it prints the ends of all logs first.
func (d *demo) close(failed bool) {
	machines := []*machine{d.primary}
	for _, c := range d.children {
		if c.machine != nil && c.enter == "" {
			machines = append(machines, c.machine)
		}
	}
	for _, m := range machines {
		if m == nil || m.Shell == nil {
			continue
		}
		if failed && !m.Ended() {
			out, _, _ := m.Run("tail -n 40 /run/log/*", stepLimit)
			fmt.Fprintf(d.out, "\n== The logs of %s\n%s\n", m.name, out)
		}
		m.Kill()
	}
}
