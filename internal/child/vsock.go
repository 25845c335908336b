package child

import (
	"errors"
	"fmt"
	"strconv"

	"mknet/internal/child/launchers"
	"mknet/internal/linux/hostvsock"
	"mknet/internal/linux/netns"
)

// markVhost adds {vhostfd} to QEMU's device, and reports whether the launcher has that placeholder.
func (l *Launcher) markVhost() (marked bool, _ error) {
	marked = l.template.has(launchers.VhostMark)
	if !l.agent.isVhost() {
		if marked {
			return false, errors.New("{vhostfd} is for a child on vhost_vsock: " +
				"leave out --agent, or give vsock://CID:1023")
		}
		return false, nil
	}
	// A sandbox has no /dev/vhost-vsock, so the launcher always gets the device as a descriptor.
	if args, canMark := l.template.command().WithVhostMark(); canMark && !marked {
		l.template.args = args
		marked = true
	}
	// This loads the modules, and only then does the kernel show whether it has private namespaces.
	if err := hostvsock.CheckVhost(); err != nil && marked {
		return false, err
	}
	return marked, nil
}

// isolate chooses the network namespaces of the launcher and of the child's vsock. A vsock device belongs to the
// namespace in which it was opened: ours with {vhostfd}, and else the launcher's.
func (l *Launcher) isolate() error {
	marked, err := l.markVhost()
	if err != nil {
		return err
	}
	needsNetwork := !l.share.Network && l.sandbox == nil // a sandbox has its own
	switch {
	case !l.agent.isVhost() || l.share.Vsock:
	case !hostvsock.CanBePrivate():
		l.vsockHint = "use Linux 7.0 or newer, or vhost-device-vsock"
	case !marked && (!needsNetwork || l.link == tapLink):
		l.vsockHint = "add vhostfd={vhostfd} to QEMU's vhost-vsock device"
	default:
		l.agent.namespace, err = netns.NewPrivateVsock()
		if err != nil {
			return fmt.Errorf("%w\n  -> with --share-vsock, the child needs none, "+
				"but reaches the host's vsock listeners", err)
		}
	}
	if !needsNetwork {
		return nil
	}
	if l.agent.namespace != nil {
		l.network = l.agent.namespace
		return nil
	}
	l.network, err = newEmptyNetwork()
	if err != nil {
		return err
	}
	return l.checkShimCanDial(marked)
}

// checkShimCanDial returns an error if the launcher's namespace would hide the child from a shim on the host's vsock.
func (l *Launcher) checkShimCanDial(marked bool) error {
	if marked || !l.agent.isVhost() || !l.network.HasPrivateVsock() {
		return nil
	}
	return errors.New("each new network namespace of this host has a private vsock (net.vsock.child_ns_mode), " +
		"so the shim could not reach the child\n  -> add vhostfd={vhostfd} to QEMU's vhost-vsock device")
}

// withVhost opens the child's vsock device for one boot, and returns the template with its descriptor.
func (l *Launcher) withVhost(files *privateFiles) (template, error) {
	if !l.template.has(launchers.VhostMark) {
		return l.template, nil
	}
	var fd int
	err := l.agent.inNamespace(func() (err error) {
		fd, err = hostvsock.OpenVhost()
		return err
	})
	if err != nil {
		return template{}, err
	}
	inLauncher, err := files.pass(fd)
	return l.template.with(launchers.VhostMark, strconv.Itoa(inLauncher)), err
}

// checkListeners returns an error if a child on the host's vsock could reach a listener. hint names a fix.
func checkListeners(list func() (hostvsock.List, error), hint string) error {
	listeners, err := list()
	if err != nil {
		return fmt.Errorf("the child could reach each vsock listener of the host, whatever its list says (%w)\n"+
			"  -> run modprobe vsock_diag, or accept that with --share-vsock", err)
	}
	if len(listeners) == 0 {
		return nil
	}
	return fmt.Errorf("the child could reach these vsock listeners of the host, whatever its list says: %s\n"+
		"  -> stop them, or %s, or accept that with --share-vsock", listeners, hint)
}
