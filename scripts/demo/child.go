package main

import (
	"encoding/json"
	"fmt"
	"strings"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// child is a child kernel, and its CNI namespace on the host.
type child struct {
	name, netns string
	endpoint.Endpoint
	boots        int // number of boots so far
	*machine         // for commands in the child
	listen, dial string
	allow        int // the vsock CID of its host, if not 2
	boot         func(*child) error
}

// bootKernel makes the child a virtual machine.
func (d *demo) bootKernel(c *child) (err error) {
	c.machine, err = d.kernel(c.name)
	return err
}

// bootNamespace plays the child by a process on the host, with separate network, mounts and
// host name.
func (d *demo) bootNamespace(c *child) error {
	d.background(d.primary, c.name, "unshare --net --mount --uts bash -c '"+strings.Join([]string{
		"mount -t tmpfs tmpfs /mnt && mkdir /mnt/up /mnt/work",
		"mount -t overlay overlay -o lowerdir=/etc,upperdir=/mnt/up,workdir=/mnt/work /etc", // a separate /etc
		"rm -f /etc/resolv.conf",
		"ip link set lo up && hostname " + c.name + " && exec sleep infinity",
	}, " && ")+"'")
	c.machine = &machine{Shell: d.primary.Shell, name: c.name, enter: "nsenter -t $" + c.name + " --net --mount --uts"}
	d.await(c.machine, "hostname | grep -x "+c.name)
	return nil
}

// powerOff ends a child that bootKernel or bootNamespace has started.
func (c *child) powerOff() {
	if c.enter == "" {
		c.Kill()
		return
	}
	_, _, _ = c.Run("kill $"+c.name+"; wait $"+c.name, stepLimit) // the next step reports a dead shell
}

// endpoint finds the record of a network namespace.
func (d *demo) endpoint(netns string) endpoint.Endpoint {
	var list api.EndpointList
	if err := json.Unmarshal([]byte(d.do(d.primary, "mknetd endpoints -o json")), &list); err != nil {
		panic(err)
	}
	for _, ep := range list.Endpoints {
		if ep.Namespace.Path == "/run/netns/"+netns {
			return ep
		}
	}
	panic(fmt.Errorf("mknetd has no endpoint for the namespace %s", netns))
}
