package main

import (
	"errors"
	"os"
	"os/exec"

	"mknet/tests/bench/side"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
)

// addEndpoint starts a mknetd with one endpoint. So the link includes the veth, firewall, allow list and NAT.
func (l *lab) addEndpoint() (*childHost, *hostedChild, error) {
	host, err := startChildHost(l.bin)
	if err != nil {
		return nil, nil, err
	}
	c, err := host.provision(near)
	if err != nil {
		return nil, nil, errors.Join(err, host.stop())
	}
	l.undo = func() error { return errors.Join(host.release(c), host.stop()) }
	return host, c, nil
}

// realChild starts mk-shim with these flags, and mk-agent.
func realChild(flags ...string) func(l *lab) error {
	return func(l *lab) error {
		host, c, err := l.addEndpoint()
		if err != nil {
			return err
		}
		if err := host.startShim(c, flags...); err != nil {
			return err
		}
		l.carriers = append(l.carriers, c.shim)
		c.shim = nil // the lab stops it
		return l.start(near, c.agentCommand[0], c.agentCommand[1:]...)
	}
}

// childOnMessages runs the pump's two ends on a real endpoint. mk-shim itself has no message transport without a
// multikernel host.
func childOnMessages(l *lab) error {
	_, c, err := l.addEndpoint()
	if err != nil {
		return err
	}
	ep := c.endpoint
	bench := self
	if l.bin != l.tools {
		bench = l.bin + "/bench"
	}
	pump := []string{side.Command, "pump", "-mode", side.Messages, "-socket", l.socket(), "-tun"}
	outer := append([]string{"--net=" + ep.Namespace.Path, bench}, pump...)
	return errors.Join(
		l.start(far, "nsenter", append(outer, ep.IfName, "-listen")...),
		l.start(near, bench, append(pump, "mkn0")...),
		l.configure(near, "mkn0", ep.Address.String(), side.MTUBytes),
		l.in(near, "ip", "route", "add", "default", "dev", "mkn0"))
}

// emulatedChild makes the client a job of `mknetd run --child`. Its user may not reach the clone, so it gets copies.
func emulatedChild(l *lab) error {
	host, err := startChildHost(l.bin)
	if err != nil {
		return err
	}
	l.undo = host.stop
	config := host.dir + "/config.yaml"
	names, err := process.Start(l.dir+"/names.log", exec.Command(l.bin+"/mknetd", "names", "--config", config))
	if err != nil {
		return err
	}
	l.undo = func() error { return errors.Join(names.Stop(), host.stop()) }
	if err := errors.Join(netlab.EmptyDirectory("/srv", 0o755), netlab.EmptyDirectory("/var/lib", 0o755)); err != nil {
		return err
	}
	_, err = netlab.Try("sh", "-ec", `
		mkdir /srv/kernel /srv/job
		mount --bind "$1/kernels/$2" /srv/kernel
		cp "$1/vhost-device-vsock" "$3/mknetd" "$3/mk-shim" "$3/mk-agent" /srv
		install "$4" /srv/job/bench
		chown nobody /srv/job`, "-", l.tools, l.kernel, l.bin, self)
	l.client = exec.Command("/srv/mknetd", "run", "--config", config, "--child", "--kernel", "/srv/kernel",
		"--cpus", "1", "--memory", "512M", "--allow", netlab.InternetAddr+":*", "--", "./bench")
	l.client.Args = append(l.client.Args, clientArgs...)
	l.client.Dir = "/srv/job"
	l.client.Env = []string{"PATH=/srv:" + os.Getenv("PATH")}
	return err
}
