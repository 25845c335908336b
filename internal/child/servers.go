package child

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"mknet/internal/child/preset"
	"mknet/internal/job"
	"mknet/internal/linux/kvm"
	"mknet/internal/sandbox"
)

// serverSockets has the path for each mark of a server.
var serverSockets = []struct{ mark, path string }{
	{preset.FilesMark, preset.FilesSocket},
	{preset.WritableMark, preset.WritableSocket},
	{preset.VsockMark, preset.VsockSocket},
}

// addServers replaces the marks of the servers that the launcher needs, and adds these to its sandbox.
func addServers(t template, cfg LauncherConfig) (filled template, warnings []string, err error) {
	filled = t
	for _, socket := range serverSockets {
		if t.has(socket.mark) && cfg.Sandbox == nil {
			return t, nil, fmt.Errorf("%s needs --strict, whose sandbox has that server", socket.mark)
		}
		filled = filled.with(socket.mark, socket.path)
	}
	if cfg.CacheFiles && !t.has(preset.WritableMark) {
		return t, nil, fmt.Errorf("--cache-files needs --strict and %s, so that writable paths have no cache", preset.WritableMark)
	}
	if cfg.Sandbox == nil {
		return t, nil, nil
	}
	vmm := &sandbox.VMM{Devices: map[string]uint64{}}
	cfg.Sandbox.VMM = vmm
	var device unix.Stat_t
	if unix.Stat(kvm.Device, &device) == nil {
		vmm.Devices[kvm.Device] = device.Rdev
	}
	if t.has(preset.VsockMark) {
		server, err := preset.VsockServer()
		if err != nil {
			return t, nil, err
		}
		vmm.Servers = append(vmm.Servers, server)
	}
	switch {
	case t.has(preset.FilesMark):
		warnings, err = addFileServers(cfg, t.has(preset.WritableMark))
		warnings = append(warnings, addModules(cfg)...)
	case t.has(preset.WritableMark):
		err = fmt.Errorf("%s needs %s, which serves the other files", preset.WritableMark, preset.FilesMark)
	}
	return filled, warnings, err
}

// addFileServers serves the writable paths without a cache. With only one device, that holds for all paths.
func addFileServers(cfg LauncherConfig, hasTwoDevices bool) (warnings []string, _ error) {
	server, err := preset.FileServer()
	if err != nil {
		return nil, err
	}
	uncached, warnings := preset.WithoutCache(server, cfg.Kernel)
	vmm := cfg.Sandbox.VMM
	cfg.Job.Files = &job.Files{}
	if hasTwoDevices {
		cfg.Job.Files.Tag = preset.WritableTag
		uncached.Inherited = preset.WritableSocket
		vmm.Servers = append(vmm.Servers, preset.WithPageCache(server, cfg.CacheFiles))
	}
	vmm.Servers = append(vmm.Servers, uncached)
	return warnings, nil
}

// addModules shows the child its modules. Only a job of root gets a missing index, because that takes seconds.
func addModules(cfg LauncherConfig) (warnings []string) {
	modules := sandbox.Modules{Dir: cfg.Kernel.Modules}
	if modules.Dir == "" {
		return nil
	}
	depmod, kmodErr := preset.Program("depmod", "/usr/sbin", "/sbin")
	_, indexErr := os.Stat(modules.Dir + "/modules.dep.bin")
	switch {
	case !cfg.JobIsRoot && indexErr != nil:
		return nil
	case cfg.JobIsRoot && kmodErr != nil:
		warnings = []string{"the child cannot load modules without modprobe and depmod. Install the package kmod"}
	case indexErr != nil:
		modules.Depmod = depmod
	}
	cfg.Sandbox.VMM.Modules = modules
	return warnings
}
