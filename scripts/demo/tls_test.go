//go:build twokernel

package main

// serverNames puts an endpoint under a tls rule. All sites share one server, so only the hello
// tells them apart.
func (d *demo) serverNames(m *machine, id string) {
	const brokenHandshake = 35 // curl(1)
	host := d.primary
	page := func(name, at string) string {
		return "RES_OPTIONS=timeout:30 curl -sSk --max-time 240 --connect-to ::" + at + ": https://" + name + "/cgi-bin/hello"
	}
	d.chapter("A tls rule for " + m.name)
	d.background(host, "https", "ip netns exec internet socat OPENSSL-LISTEN:443,pf=ip6,ipv6only=0,fork,reuseaddr,cert=/etc/site.pem,verify=0 TCP:127.0.0.1:80")
	d.step("the server also has another site", host, page(otherSite, site), expect{has: []string{"hello"}, await: true})
	d.step("policy set", host, "echo '{egressDefault: reject, egress: [{to: [{domain: "+site+"}, {domain: "+site6+", private: true}], protocol: tls, ports: [{port: 443}]}]}' | mknetd policy set "+id+" -f -", expect{})
	var records []string
	for _, s := range []struct{ name, at string }{{site, internetAddr + ":443"}, {site6, "[" + internetAddr6 + "]:443"}} {
		d.step("the allowed name works at "+s.at, m, page(s.name, s.name), prints("hello"))
		d.step("another name gets a reset there", m, page(otherSite, s.name), expect{status: brokenHandshake})
		records = append(records, "allow tcp "+s.at+" "+s.name, "deny tls "+s.at+" "+otherSite)
	}
	d.step("flows shows all four", host, "mknetd flows "+id+" | tr -s ' '", expect{await: true, has: records})
}

// oldestKernel takes packets that newer ones refuse, such as a fragment that ends inside its headers.
const oldestKernel = "6.1"

// hostileGuest runs tests/node/hostile against the running mknetd. There is time for few stories, so
// these include two that get past release 0.4 on this kernel: 753 and 961. About a third of the
// hoarders get past release 0.5.
func (d *demo) hostileGuest() {
	d.chapter("A hostile guest")
	d.do(d.primary, "kill $dns $https; wait $dns $https; true") // it brings its own servers
	d.step("no story gets past the guards", d.primary, "MKNET_REQUIRE=all MKNET_PROGRAMS=$(dirname $(command -v mknetd)) MKNET_SEED=720 MKNET_STORIES=250 MKNET_HOARDERS=30 hostile.test -in-demo -test.v -test.run 'TestHostileGuest$'", prints("--- PASS: TestHostileGuest "))
}
