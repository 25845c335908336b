package initrd

import (
	"cmp"
	"fmt"
	"slices"

	"mknet/internal/child/childboot"
)

const (
	virtioTransport      = "vmw_vsock_virtio_transport"
	multikernelTransport = "mk_transport"
	virtioMMIO           = "virtio_mmio"
	// virtioConsole drives hvc0, Cloud Hypervisor's console. Without it, a command's output is lost.
	virtioConsole = "virtio_console"
	virtioNIC     = "virtio_net"
)

// installModules begins the hint for a missing module. Ubuntu splits the modules of a kernel into two packages.
const installModules = "install all modules of that kernel (Ubuntu: also linux-modules-extra-RELEASE)"

// transports has each vsock transport over which a host can reach a child.
var transports = []string{virtioTransport, multikernelTransport, "hv_sock", "vmw_vsock_vmci_transport"}

func (a *Archive) addModules() error {
	if a.options.NoModules {
		return a.addOnlyModuleFiles()
	}
	k, err := openKernel(a.options.Kernel)
	if err != nil {
		return err
	}
	extra, err := k.takeFiles(a.options.Modules)
	if err != nil {
		return err
	}
	names, err := chooseModules(k, extra)
	if err != nil {
		return err
	}
	if a.options.OnlyVhostPCI {
		unused := []string{virtioMMIO, virtioConsole, virtioNIC}
		names = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(unused, name) })
	}
	return a.putModules(k, names, 1)
}

// putModules adds modules and their dependencies, numbered in the order in which the agent must load them.
func (a *Archive) putModules(k *kernel, names []string, firstNumber int) error {
	if err := a.checkModuleFiles(k); err != nil {
		return err
	}
	order := loadOrder{kernel: k, seen: map[string]bool{}, read: k.readAhead(names)}
	for _, name := range names {
		if err := order.add(name); err != nil {
			return err
		}
	}
	for i, m := range order.modules {
		path := fmt.Sprintf("%s/%04d-%s.ko", childboot.Modules, firstNumber+i, m.name)
		if err := a.tree.put(dataEntry(path, m.image)); err != nil {
			return err
		}
	}
	return nil
}

// chooseModules returns the modules to load, without their dependencies.
//
// A kernel takes only one transport to its host (vsock_core_register), and virtio's takes that
// place even without a device. So a transport that the user names is the only one.
func chooseModules(k *kernel, extra []string) ([]string, error) {
	if !k.has("tun") {
		return nil, fmt.Errorf("%q has no module tun, and modules.builtin does not list it\n"+
			"  -> %s, or build it with CONFIG_TUN; if it is built in, use --no-modules", k.dir, installModules)
	}
	var named []string
	for _, name := range extra {
		providers := k.providers(name)
		if len(providers) == 0 {
			return nil, fmt.Errorf("%q has no module %q\n"+
				"  -> check the name, or name the child's kernel with --kernel, or %s;\n"+
				"     for a module from outside that directory, give the path of its .ko file", k.dir, name, installModules)
		}
		named = append(named, providers...)
	}
	isTransport := func(name string) bool { return slices.Contains(transports, name) }
	names := []string{"tun"}
	if !slices.ContainsFunc(named, isTransport) {
		names = append(names, virtioTransport, multikernelTransport)
	}
	names = append(names, named...)
	if k.has(virtioConsole) || (slices.Contains(names, virtioTransport) && k.has(virtioTransport)) {
		names = append([]string{"virtio_pci", virtioMMIO, virtioConsole, virtioNIC}, names...)
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !k.has(name) })
	if !slices.ContainsFunc(names, isTransport) {
		return nil, fmt.Errorf("%q has no vsock transport: neither %s nor %s\n"+
			"  -> %s, or build it with CONFIG_VIRTIO_VSOCKETS; on Hyper-V, use --module hv_sock",
			k.dir, virtioTransport, multikernelTransport, installModules)
	}
	return names, nil
}

// loadOrder lists modules, each after those that it needs.
type loadOrder struct {
	kernel  *kernel
	seen    map[string]bool
	read    map[string]*module
	modules []*module
	first   *module // of the kernel's tree
}

func (o *loadOrder) add(name string) error {
	if o.seen[name] || o.kernel.builtIn[name] {
		return nil
	}
	o.seen[name] = true
	path := o.kernel.files[name]
	m := cmp.Or(o.kernel.given[name], o.read[name])
	if m == nil {
		var err error
		m, err = readModule(path)
		if err != nil {
			return fmt.Errorf("read module %q: %w\n  -> install the kernel's modules again", path, err)
		}
	}
	m.name = name
	if err := o.addSoft(m.before); err != nil {
		return err
	}
	for _, needed := range m.depends {
		if !o.kernel.has(needed) {
			return fmt.Errorf("%q has no module %q, which %s needs\n"+
				"  -> %s, or give that module's file with --module",
				o.kernel.dir, needed, name, installModules)
		}
		if err := o.add(needed); err != nil {
			return err
		}
	}
	if o.kernel.given[name] == nil { // checkModuleFiles has checked the others
		o.first = cmp.Or(o.first, m)
		if o.first.release != m.release {
			return fmt.Errorf("module %s is for Linux %q, but %s is for %q\n"+
				"  -> give --kernel a directory with one kernel's modules",
				name, m.release, o.first.name, o.first.release)
		}
	}
	o.modules = append(o.modules, m)
	return o.addSoft(m.after)
}

// addSoft adds the soft dependencies that the kernel has.
func (o *loadOrder) addSoft(names []string) error {
	for _, name := range names {
		for _, provider := range o.kernel.providers(name) {
			if err := o.add(provider); err != nil {
				return err
			}
		}
	}
	return nil
}
