package child

import "mknet/spec/endpoint"

// Check returns an error if the machine cannot boot the child, or would give it a way around its allow list.
func Check(name string, m Machine, takesJob bool) (warnings []string, err error) {
	ep := endpoint.Endpoint{ContainerID: name, Mode: m.Link().Mode}
	id, err := newIdentity(ep, m.Agent(), takesJob) // only childboot.KeyLink is longer in a boot
	if err != nil {
		return nil, err
	}
	defer id.tokenDir.Close()
	return m.check(id.cmdline)
}
