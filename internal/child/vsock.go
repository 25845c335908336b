package child

import (
	"errors"
	"fmt"

	"mknet/internal/child/launchers"
	"mknet/internal/linux/hostvsock"
	"mknet/internal/linux/netns"
)

// isolateVsock gives the child a private vsock namespace, if the kernel and the launcher allow that.
// Otherwise the child can dial every vsock listener of the host. The launcher stays in the host's
// network, because only the place where /dev/vhost-vsock was opened counts.
func (l *Launcher) isolateVsock(share bool) error {
	marked := l.template.has(launchers.VhostMark)
	if !l.agent.isVhost() {
		if marked {
			return errors.New("{vhostfd} is for a child on vhost_vsock: leave out --agent, or give vsock://CID:1023")
		}
		return nil
	}
	// A sandbox has no /dev/vhost-vsock, so the launcher always gets the device as a descriptor.
	if args, canMark := l.template.command().WithVhostMark(); canMark && !marked {
		l.template.args = args
		marked = true
	}
	if marked {
		// This loads the modules, and only then does the kernel show whether it has private namespaces.
		if err := hostvsock.CheckVhost(); err != nil {
			return err
		}
	}
	switch {
	case share:
		l.vsockCure = "leave out --share-vsock"
		return nil
	case !hostvsock.CanBePrivate():
		l.vsockCure = "use Linux 7.0 or newer, which has private vsock namespaces"
		return nil
	case !marked:
		l.vsockCure = "add vhostfd={vhostfd} to QEMU's vhost-vsock device"
		return nil
	}
	private, err := netns.NewPrivateVsock()
	if err != nil {
		return fmt.Errorf("%w\n  -> with --share-vsock, the child needs none, but reaches the host's vsock listeners", err)
	}
	l.agent.namespace = private
	return nil
}

// passVhost opens the child's vsock device for one boot, and returns its descriptor in the launcher.
func (l *Launcher) passVhost(files *privateFiles) (int, error) {
	var fd int
	err := l.agent.inNamespace(func() (err error) {
		fd, err = hostvsock.OpenVhost()
		return err
	})
	if err != nil {
		return 0, err
	}
	return files.pass(fd)
}

// sharedVsockWarnings names the listeners that a child on the host's vsock can reach.
func sharedVsockWarnings(cure string) []string {
	listeners, err := hostvsock.Listeners()
	if err != nil {
		return []string{fmt.Sprintf("the child can reach each vsock listener of the host, whatever its list says (%v)", err)}
	}
	if len(listeners) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("the child can reach these vsock listeners of the host, whatever its list says: %s\n"+
		"  -> stop them, or %s", listeners, cure)}
}
