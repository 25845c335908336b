package preset

import (
	"fmt"
	"os"
	"slices"

	"mknet/mknetd/internal/child/initrd"
	"mknet/mknetd/internal/sandbox"
)

// CheckHost returns an error for each part that `run --child` needs and this host lacks. KVM is no such part. As a run
// does, the check can make the kernel load vhost_vsock. Call it as root.
func CheckHost() []error {
	p, err := hostPlatform()
	if err != nil {
		return []error{err}
	}
	_, qemuErr := p.findQEMU()
	_, filesErr := FileServer()
	_, vsockErr := vsockOptions()
	_, shimErr := Program("mk-shim")
	agent, agentErr := Program("mk-agent")
	modules, kernelErr := hostModules()
	if agentErr == nil && kernelErr == nil {
		_, kernelErr = initrd.Plan(initrd.Options{Agent: agent, Kernel: modules, Modules: []string{"virtiofs"}})
	}
	all := []error{qemuErr, filesErr, kernelErr, vsockErr, sandbox.CheckLandlock(), shimErr, agentErr}
	return slices.DeleteFunc(all, func(err error) bool { return err == nil })
}

// hostModules checks the default kernel, and returns the directory of its modules.
func hostModules() (string, error) {
	path, err := hostKernel()
	if err != nil {
		return "", err
	}
	image, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer image.Close()
	if err := CheckImage(path, image); err != nil {
		return "", err
	}
	modules := Describe(path, image).Modules
	if modules == "" {
		return "", fmt.Errorf("the modules of %q are missing\n"+
			"  -> install them, unless that kernel has TUN, vsock and virtiofs built in", path)
	}
	return modules, nil
}
