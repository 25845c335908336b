package main

import (
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"mknet/tests/lab/netlab"
)

// CNI SPEC section 4: delegation.
var delegateItems = []item{
	{"the delegate is looked for in all folders of CNI_PATH", "", func(p *probe) {
		a, _ := p.delegating()
		p.ok("ADD", a.setenv("CNI_PATH", "/no-such-folder:"+doubles), "with the delegate in the last folder")
		p.ok("DEL", a, "after that")
		p.refused("ADD", a.setenv("CNI_PATH", "/no-such-folder"), "with the delegate in no folder")
	}},
	{"the delegate gets the same environment and the complete configuration", "", func(p *probe) {
		a, ipam := p.delegating()
		a = a.with(conf{"args": map[string]any{"cni": map[string]any{"x": "y"}}}).setenv("CNI_ARGS", "IgnoreUnknown=1;K8S_POD_NAME=p")
		p.ok("ADD", a, "with CNI_ARGS")
		want := map[string]string{"CNI_COMMAND": "ADD", "CNI_CONTAINERID": a.id, "CNI_NETNS": a.netns, "CNI_IFNAME": a.ifName, "CNI_ARGS": a.env["CNI_ARGS"], "CNI_PATH": filepath.Dir(p.plugin.path) + ":" + doubles}
		for _, got := range p.delegated(ipam, "ADD") {
			for name, value := range want {
				if got.Env[name] != value {
					p.errorf("%s is %q for the delegate, %q for the plugin", name, got.Env[name], value)
				}
			}
			var input conf
			p.must(json.Unmarshal([]byte(got.Stdin), &input))
			for key := range a.conf.with(conf{"name": "", "cniVersion": ""}) {
				if _, ok := input[key]; !ok {
					p.errorf("the delegate's configuration lacks %q", key)
				}
			}
		}
	}},
	{"the delegate's standard error is passed on", "", func(p *probe) {
		a, ipam := p.delegating()
		p.control(ipam, "say", "a word of the delegate")
		if r := p.ok("ADD", a, "with a talking delegate"); !strings.Contains(string(r.stderr), "a word of the delegate") {
			p.errorf("stderr is %.400q", r.stderr)
		}
	}},
	{"CHECK, STATUS and GC run the delegate, and fail if it does; DEL runs it, too", "", func(p *probe) {
		a, ipam := p.delegating()
		a, _ = p.add(a)
		for verb, since := range map[string]string{"CHECK": "0.4.0", "STATUS": "1.1.0", "GC": "1.1.0"} {
			call := a
			if verb == "GC" {
				call = p.keep(a.conf, a)
			}
			if p.version < since {
				continue
			}
			p.ok(verb, call, "with a delegate")
			for _, c := range p.delegated(ipam, verb) {
				if verb == "GC" && (!strings.Contains(c.Stdin, newKey) || !strings.Contains(c.Stdin, a.id)) {
					p.errorf("the delegate's configuration lacks the list: %s", c.Stdin)
				}
			}
			p.control(ipam, "fail", verb)
			p.refused(verb, call, "while the delegate's fails")
		}
		p.removeNamespace(a.netns)
		p.ok("DEL", a, "with the namespace gone")
		p.delegated(ipam, "DEL")
	}},
	{"a failed ADD of the delegate is followed by its DEL; a duplicate ADD does not free the live lease", "", func(p *probe) {
		a, ipam := p.delegating()
		p.control(ipam, "fail", "ADD")
		p.refused("ADD", a, "while the delegate's fails")
		p.delegated(ipam, "DEL")
		p.control(ipam, "fail", "")
		p.add(a)
		before := len(p.calls(ipam, "DEL"))
		p.refused("ADD", a, "a second time")
		if now := len(p.calls(ipam, "DEL")); now != before {
			p.errorf("the duplicate ADD made %d DELs of the delegate: the live lease is free", now-before)
		}
	}},
	{"the result of an IPAM delegate has no interfaces; the plugin fills them", "", func(p *probe) {
		a, _ := p.delegating()
		_, res := p.add(a)
		if _, ok := res.find(a.ifName, true); !ok {
			p.errorf("the result has no interface %s: %v", a.ifName, res.Interfaces)
		}
		p.validAddresses(a, res)
	}},
}

// delegating returns an attachment that gets its address from the IPAM double, and the
// double's folder.
func (p *probe) delegating() (a attachment, ipam string) {
	p.need(p.plugin.delegates != nil, "delegate")
	return p.attach().with(p.plugin.delegates).with(conf{"ipam": map[string]any{"type": "double-ipam", "controlDir": p.dir()}}), p.dir()
}

// control makes the double "fail" a verb, or "say" something on standard error.
func (p *probe) control(ipam, name, value string) {
	p.must(os.WriteFile(filepath.Join(ipam, name), []byte(value), 0o644))
}

// delegateCall is one call of the double.
type delegateCall struct {
	Env   map[string]string
	Stdin string
}

func (p *probe) calls(ipam, verb string) (all []delegateCall) {
	files, err := filepath.Glob(filepath.Join(ipam, verb+"-*"))
	p.must(err)
	for _, f := range files {
		raw, err := os.ReadFile(f)
		p.must(err)
		var c delegateCall
		p.must(json.Unmarshal(raw, &c))
		all = append(all, c)
	}
	return all
}

// delegated records a failure if the double was not called with this verb.
func (p *probe) delegated(ipam, verb string) []delegateCall {
	calls := p.calls(ipam, verb)
	if len(calls) == 0 {
		p.errorf("the delegate was not called with %s", verb)
	}
	return calls
}

// CNI SPEC section 5: result types and errors.
var resultItems = []item{
	{"the result's cniVersion is the input's", "", func(p *probe) {
		if _, res := p.fresh(); res.CNIVersion != p.version {
			p.errorf("cniVersion is %q", res.CNIVersion)
		}
	}},
	{"interfaces: all that were created, on the host too, with name, mac, mtu and sandbox", "", func(p *probe) {
		a := p.attach()
		odd := a
		odd.netns = strings.Replace(a.netns, "/netns/", "/./netns/", 1) // must come back unchanged
		_, res := p.add(odd)
		if in, ok := res.find(a.ifName, true); !ok || in.Sandbox != odd.netns {
			p.errorf("want %s in sandbox %s: %v", a.ifName, odd.netns, res.Interfaces)
		}
		if len(res.onHost()) == 0 {
			p.errorf("the result lists nothing on the host: %v", res.Interfaces)
		}
		for _, l := range res.Interfaces {
			p.sameAsKernel(l, a.netns)
		}
		for _, name := range p.links(a) {
			if _, ok := res.find(name, true); !ok && name != "lo" && (p.plugin.unlisted == "" || !strings.HasPrefix(name, p.plugin.unlisted)) {
				p.errorf("the result lacks %s, which ADD made in the namespace", name)
			}
		}
		for _, i := range objects(res.raw["interfaces"]) {
			if i["mtu"] != nil && p.version < "1.1.0" {
				p.errorf("an interface of version %s has no mtu: %v", p.version, i)
			}
		}
	}},
	{"ips: CIDR, gateway, and the index of an interface", "", func(p *probe) {
		a, res := p.fresh()
		p.validAddresses(a, res)
	}},
	{"routes: dst, gw and the attributes of 1.1.0, each valid", "", func(p *probe) {
		_, res := p.fresh()
		if len(res.Routes) == 0 {
			p.errorf("the result has no route, and ADD made a default route")
		}
		for _, r := range res.Routes {
			p.validRoute(r)
		}
	}},
	{"dns: as configured", "", func(p *probe) {
		dns := map[string]any{"nameservers": []any{"203.0.113.53"}, "domain": "example.org", "search": []any{"a.example.org"}, "options": []any{"ndots:2"}}
		if _, res := p.add(p.attach().with(conf{"dns": dns})); !reflect.DeepEqual(res.raw["dns"], any(dns)) {
			p.errorf("dns is %v, the configuration says %v", res.raw["dns"], dns)
		}
		if p.version < "1.0.0" {
			if _, res := p.fresh(); res.raw["dns"] == nil {
				p.errorf("version %s always has a dns object", p.version)
			}
		}
	}},
	{"ADD passes prevResult on, or refuses it by name; parts that it does not change come out equivalent", "", func(p *probe) {
		a := p.attach()
		links := p.links(a)
		prev := p.earlierResult(a)
		chained := a.with(conf{"prevResult": prev})
		r := p.do("ADD", chained)
		if r.exit != 0 { // the plugin must be the first in a chain, so there is no output to compare
			if e := p.refused("ADD", chained, "with a prevResult"); e.Code == 0 || !e.names("prevResult") {
				p.errorf("the refusal has no code or does not name prevResult: %+v", e)
			}
			p.unchanged(a, links, "ADD with a refused prevResult")
			p.ok("DEL", a, "after the refusal")
			p.clean("ADD with a refused prevResult")
			return
		}
		res := p.result(r)
		for _, key := range []string{"interfaces", "ips"} {
			for _, want := range objects(prev[key]) {
				if !slices.ContainsFunc(objects(res.raw[key]), func(got map[string]any) bool { return covers(got, want) }) {
					p.errorf("%s of prevResult lacks in the result: %v", key, want)
				}
			}
		}
		if !reflect.DeepEqual(res.raw["dns"], prev["dns"]) {
			p.errorf("dns was %v, is %v", prev["dns"], res.raw["dns"])
		}
	}},
	{"error object: cniVersion, code, msg, details", "", func(p *probe) {
		a := p.attach()
		for _, env := range []string{"CNI_NETNS=", "CNI_NETNS=/run/netns/no-such", "CNI_IFNAME=a/b"} {
			name, value, _ := strings.Cut(env, "=")
			about := "with " + env
			e := p.refused("ADD", a.setenv(name, value), about)
			if e.Msg != "" && (e.CNIVersion != p.version || e.Code == 0) {
				p.errorf("ADD %s: cniVersion %q, code %d", about, e.CNIVersion, e.Code)
			}
			for key := range e.raw {
				if !slices.Contains([]string{"cniVersion", "code", "msg", "details"}, key) {
					p.errorf("ADD %s: unknown key %q in the error object", about, key)
				}
			}
		}
	}},
	{"codes: 1 version, 2 field, 3 container, 4 environment, 5 I/O, 6 decoding, 7 configuration, 11 later, from 100 the plugin's own", "", errorCodes},
}

func errorCodes(p *probe) {
	a := p.attach()
	p.refused("ADD", a.with(conf{"cniVersion": "9.9.9"}), "with an unknown version", 1)
	p.refused("ADD", a.with(conf{"name": "a/b"}), "with a bad network name", 7)
	p.refused("ADD", a.setenv("CNI_CONTAINERID", "a/b"), "with a bad container ID", 4, 7)
	junk := a
	junk.stdin = `{"cniVersion": "` + p.version + `", junk`
	p.refused("ADD", junk, "with junk on stdin", 6)
	if field, value, ok := strings.Cut(p.plugin.refuses, "="); ok {
		asked := a.with(conf{"capabilities": map[string]any{field: true}, "runtimeConfig": map[string]any{field: value}})
		if e := p.refused("ADD", asked, "with an unsupported field", 2); !e.names(field, value) {
			p.errorf("the error does not name both %s and %s: %s", field, value, e.Msg)
		}
	}
	var own []uint
	for code := uint(100); code < 1000; code++ {
		own = append(own, code)
	}
	known, _ := p.fresh()
	p.refused("ADD", known, "a second time", append([]uint{1, 2, 3, 4, 5, 6, 7, 11}, own...)...)
	if p.version >= "0.4.0" {
		known.id = "ghost"
		p.refused("CHECK", known, "of an unknown container", append(own, 3)...)
	}
	if p.plugin.daemon != nil {
		p.stopDaemon()
		p.refused("ADD", a, "while the daemon is down", 11)
	}
}

// sameAsKernel compares an interface in a result with the kernel.
func (p *probe) sameAsKernel(l link, netns string) {
	if l.Sandbox == "" {
		netns = "/proc/self/ns/net"
	}
	out, err := netlab.TryIn(netns, "ip", "-j", "link", "show", "dev", l.Name)
	var kernel []struct {
		Address string
		MTU     int
		Type    string `json:"link_type"`
	}
	if err != nil || json.Unmarshal([]byte(out), &kernel) != nil || len(kernel) != 1 {
		p.errorf("the result lists %+v, which does not exist", l)
		return
	}
	want, got := kernel[0].Address, l.Mac
	if kernel[0].Type != "ether" && got != "" { // it has none, but podman wants one
		want = "00:00:00:00:00:00"
	}
	a, _ := net.ParseMAC(want)
	if b, _ := net.ParseMAC(got); (kernel[0].Type == "ether" || got != "") && !slices.Equal(a, b) {
		p.errorf("mac of %s is %q, the kernel says %q", l.Name, got, want)
	}
	if p.version >= "1.1.0" && l.MTU != kernel[0].MTU {
		p.errorf("mtu of %s is %d, the kernel says %d", l.Name, l.MTU, kernel[0].MTU)
	}
}

func (p *probe) validAddresses(a attachment, res result) {
	if len(res.IPs) == 0 {
		p.errorf("the result has no address")
	}
	for _, ip := range res.IPs {
		prefix, err := netip.ParsePrefix(ip.Address)
		if gw, err2 := netip.ParseAddr(ip.Gateway); err != nil || err2 != nil || !prefix.Masked().Contains(gw) && !(gw.Is6() && gw.IsLinkLocalUnicast()) {
			p.errorf("address %q, gateway %q", ip.Address, ip.Gateway)
		}
		if i := ip.Interface; i == nil || *i < 0 || *i >= len(res.Interfaces) {
			p.errorf("the address %s has no valid interface index: %v", ip.Address, i)
		} else if in := res.Interfaces[*i]; in.Name != a.ifName || in.Sandbox == "" {
			p.errorf("the address %s belongs to %v, want %s in the sandbox", ip.Address, in, a.ifName)
		}
		family := map[bool]string{false: "4", true: "6"}[prefix.Addr().Is6()]
		if want := map[bool]string{true: family}[p.version < "1.0.0"]; ip.Version != want {
			p.errorf("the address has version %q, want %q in %s", ip.Version, want, p.version)
		}
	}
}

func (p *probe) validRoute(r map[string]any) {
	dst, err := netip.ParsePrefix(fmt.Sprint(r["dst"]))
	if err != nil {
		p.errorf("dst of %v is no CIDR", r)
	}
	for key, value := range r {
		switch key {
		case "dst":
		case "gw":
			if gw, err := netip.ParseAddr(fmt.Sprint(value)); err != nil || gw.Is4() != dst.Addr().Is4() {
				p.errorf("gw of %v is no address of dst's family", r)
			}
		case "mtu", "advmss", "priority", "table", "scope":
			n, ok := value.(float64)
			if !ok || n < 0 || n != float64(int64(n)) || p.version < "1.1.0" {
				p.errorf("%s of %v in version %s", key, r, p.version)
			}
			if key == "scope" && n != 0 && n != 253 && n != 254 {
				p.errorf("scope %v is none of 0 (global), 253 (link), 254 (host)", n)
			}
		default:
			p.errorf("unknown key %q in the route %v", key, r)
		}
	}
}

// covers reports whether got has every key of want, with the same value. The index of an
// interface may differ.
func covers(got, want map[string]any) bool {
	for k, v := range want {
		if k != "interface" && !reflect.DeepEqual(got[k], v) {
			return false
		}
	}
	return true
}
