package main

import (
	"errors"

	"mknet/tests/bench/side"
	"mknet/tests/lab/netlab"
)

// Links that include all of mknet: the pump, the endpoint's veth, its firewall and allow list, and NAT.
const (
	wholeWay       = "whole"
	wholeWaySealed = "whole-sealed"
)

// addEndpoint starts a mknetd with one endpoint. The server is in the rig's internet.
func (l *lab) addEndpoint() (*childHost, *hostedChild, error) {
	l.server = internet.Name
	l.to = netlab.InternetAddr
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
	pump := []string{side.Command, "pump", "-mode", side.Messages, "-socket", l.socket(), "-tun"}
	outer := append([]string{"--net=" + ep.Namespace.Path, self}, pump...)
	return errors.Join(
		l.start(far, "nsenter", append(outer, ep.IfName, "-listen")...),
		l.start(near, self, append(pump, "mkn0")...),
		l.configure(near, "mkn0", ep.Address.String(), side.MTUBytes),
		l.in(near, "ip", "route", "add", "default", "dev", "mkn0"))
}
