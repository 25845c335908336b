package main

import "fmt"

func prints(words ...string) expect { return expect{has: words} }

// story is the life of a child kernel, first by one command and then step by step. mknetd has no
// configuration file.
func (d *demo) story() {
	d.hostStarts()
	d.oneCommand()
	d.childComes()
	d.childGoes()
	d.chapter("Next: run `make install`, and follow docs/child-kernels.md.")
}

func (c *child) cni(verb string) string {
	return "cnitool " + verb + " multikernel /run/netns/" + c.name
}

func (d *demo) hostStarts() {
	host := d.primary
	d.surroundings()
	d.chapter("mknet gives a child kernel its network. This demo has a private host and a private internet.")

	d.chapter("1. The host runs mknetd.")
	d.start(host, "mknetd", "mknetd serve")
	// A runtime repeats an ADD that comes during a slow start. cnitool does not.
	d.awaitProgram(host, "mknetd", "[ -S /run/mknetd.sock ] && "+
		`curl -sS --unix-socket /run/mknetd.sock http://mknetd/v1/daemon/health | grep '"pending":0'`)
}

func (d *demo) childComes() {
	const hello = "http://" + site + "/cgi-bin/hello"
	host, c := d.primary, d.children[0]
	d.chapter("3. Now the steps inside it, as any runtime takes them. ADD asks for a network, here through CNI.")
	d.step("the CNI file", host, "cat "+networkFile, expect{})
	d.step("a namespace", host, "ip netns add "+c.name, expect{})
	d.step("ADD", host, c.cni("add")+" | grep -oE '\"(address|gateway).*\"'", prints("172.30.0.", "/30"))
	c.Endpoint = d.endpoint(c.name)
	address := c.Address.String()

	d.chapter("4. The child boots with an identity and a token. It has no NIC.")
	if len(d.vsock) == 0 {
		fmt.Fprintln(d.out, "   (namespaces play this child, which saves a second boot)")
	}
	d.bootAgent(c)

	d.chapter("5. BIND: mk-shim joins the network to this boot of the child, and carries its packets.")
	d.start(host, "shim", fmt.Sprintf("mk-shim run --netns /run/netns/%[1]s --sandbox-id %[1]s --sandbox-generation boot-1 \\\n        --agent %s --token /run/token", c.name, c.dial))
	d.step("BIND", host, "mknetd endpoints", expect{has: []string{address, "connected"}, await: true})
	d.step("the child's routes", c.machine, "ip route", expect{has: []string{"default", address}, await: true})

	d.chapter("6. DNS and HTTP: the child uses the host's DNS server. The web server sees the host's address.")
	d.step("DNS server", c.machine, "cat /etc/resolv.conf", expect{has: []string{"nameserver " + internetAddr}, await: true})
	d.step("DNS", c.machine, "getent hosts "+site, prints(internetAddr))
	d.step("HTTP", c.machine, "curl -sS "+hello, prints("hello, "+hostAddr))

	d.chapter("7. The host's own services are closed to the child.")
	service := "http://" + hostAddr + "/cgi-bin/hello"
	d.background(host, "service", "busybox httpd -f -p "+hostAddr+":80 -h /run/internet")
	d.step("the service runs", host, "curl -sS "+service, expect{has: []string{"hello"}, await: true})
	const timedOut = 28 // curl(1)
	d.step("the firewall", c.machine, "curl -sS --max-time 1 "+service, expect{status: timedOut})
}

func (d *demo) childGoes() {
	host, c := d.primary, d.children[0]
	d.chapter("8. CHECK compares links, routes and firewall rules with mknetd's record.")
	d.step("CHECK", host, c.cni("check")+" && echo healthy", expect{})

	d.chapter("9. DEL: the runtime stops mk-shim and gives the network back.")
	d.step("mk-shim ends", host, "kill $shim; wait $shim", expect{})
	d.step("DEL", host, c.cni("del"), expect{})
	d.step("no endpoint is left", host, "mknetd endpoints", expect{lacks: []string{c.Address.String()}, await: true})
	d.step("no link is left", host, "ip -br -4 address", expect{lacks: []string{"mkv"}})
}

// bootAgent boots the child with the files that a runtime puts into its initramfs.
func (d *demo) bootAgent(c *child) {
	d.step("a token", d.primary, "mk-shim token /run/token", expect{})
	if err := c.boot(c); err != nil {
		panic(err)
	}
	d.do(c.machine, fmt.Sprintf(`umask 077; mkdir -p /etc/mknet && echo %s | base64 -d >/etc/mknet/token &&
echo '{"sandboxID": "%s", "sandboxGeneration": "boot-1"}' >/etc/mknet/identity.json`, d.do(d.primary, "base64 -w0 /run/token"), c.name))
	d.step("the identity", c.machine, "cat /etc/mknet/identity.json", expect{})
	d.start(c.machine, "agent", "mk-agent run --listen "+c.listen+" --identity /etc/mknet/identity.json --token /etc/mknet/token")
}
