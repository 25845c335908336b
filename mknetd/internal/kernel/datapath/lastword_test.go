package datapath

import (
	"encoding/binary"
	"net/netip"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/spec/policy"
	"mknet/tests/lab/suite"
)

const sharedSite = "203.0.113.7"

// below gives all endpoints a NetworkACL with these egress rules, and endpoint 0 an own policy.
func (l *domainLab) below(acl, own string) {
	l.t.Helper()
	l.apply(documents(l.t, "acl a {egress: ["+acl+"]}\nat a {networkACLRef: {name: a}, pools: [all]}"))
	w := l.wanted(l.eps[0])
	w.Own = own
	l.must(l.enforce.SetEndpoint(w))
}

func (l *domainLab) resolves(want bool, names ...string) {
	l.t.Helper()
	for _, name := range names {
		if got := l.ask(name); !got.Filtered || got.InGroups != want {
			l.t.Errorf("%s: %+v, want it to resolve: %t", name, got, want)
		}
	}
}

// resolvesForOldResolver asks without the last byte.
func (l *domainLab) resolvesForOldResolver(text string) bool {
	name := l.maps.Secret.Name(l.eps[0].Address, text)
	question := append(append(make([]byte, 14), bytesOf(name)...), 0, 0)
	result, err := l.stub.Run(&ebpf.RunOptions{Data: question})
	l.must(err)
	return result&uint32(bpf.ProgramListedFlagLISTED_IN_GROUPS|bpf.ProgramListedFlagLISTED_IN_CLUSTER) != 0
}

func bytesOf(name learned.Name) []byte {
	text, _ := binary.Append(nil, binary.NativeEndian, name)
	return text
}

func TestPlatformHasTheLastWordOnNames(t *testing.T) {
	suite.Quick(t)
	l := newDomainLab(t)
	const anyName = `egress: [{to: [{domain: "*"}]}]`
	const allBut = `{priority: 1, action: allow, domain: ok.bad.test}, {priority: 2, action: deny, domain: "*.bad.test"}, {priority: 9, action: allow}`
	for _, own := range []string{"", anyName} {
		l.below(allBut, own)
		l.resolves(true, "good.test", "ok.bad.test")
		l.resolves(false, "a.bad.test")
		if bad := l.ask("a.bad.test"); !bad.Overrules(l.ask("good.test")) || bad.Overrules(l.ask("ok.bad.test")) || bad.Tier != policy.TierACL || bad.Rule != 1 {
			t.Errorf("as the target of a CNAME, %+v must overrule only names that a later rule allows", bad)
		}
		if l.resolvesForOldResolver("good.test") {
			t.Error("a resolver that does not check CNAMEs gets a yes")
		}
		for _, flags := range []uint32{0, learned.Private} {
			l.resolve(0, sharedSite, flags, time.Hour, "a.bad.test")
			l.connect("a name from before the deny", false, sharedSite, 443)
		}
		l.resolve(0, sharedSite, 0, time.Hour, "a.bad.test", "good.test", "b.bad.test")
		l.connect("its allowed neighbour", true, sharedSite, 443)
		l.connect("an address without a name", own == "", "203.0.113.8", 443)

		l.below(`{priority: 1, action: allow, domain: good.test, protocol: tcp, ports: [{port: 443}]}, {priority: 2, action: allow, protocol: udp}`, own)
		l.resolves(true, "good.test")
		l.resolves(false, "other.test")
		if l.ask("other.test").Overrules(l.ask("good.test")) {
			t.Error("an unlisted target of a CNAME closes a listed name")
		}
		l.connect("below a ceiling", true, sharedSite, 443)
		l.connect("another port below a ceiling", false, sharedSite, 80)

		l.below(`{priority: 1, action: deny}, {priority: 2, action: allow, domain: good.test}`, own)
		l.resolves(false, "good.test", "other.test")
	}
	l.below(allBut, `egress: [{to: [{domain: good.test}, {domain: a.bad.test}]}]`)
	l.resolves(true, "good.test")
	l.resolves(false, "a.bad.test", "ok.bad.test")
}

func TestAuditWeakensNothingElse(t *testing.T) {
	suite.Quick(t)
	l := newDomainLab(t)
	const acl = `{priority: 1, action: deny, domain: bad.test}, {priority: 2, action: deny, protocol: tcp, ports: [{port: 25}]}, {priority: 9, action: allow}`
	for own, audited := range map[string]uint64{"egressDefault: audit": 2, "{egressDefault: audit, egress: [{protocol: tcp, ports: [{port: 80}]}]}": 1} {
		l.below(acl, own)
		before := l.reasons(nil)
		l.connect("port 80", true, sharedSite, 80)
		l.connect("port 81", true, sharedSite, 81)
		l.connect("a port that the ACL denies", false, sharedSite, 25)
		if got := l.reasons(before)[policy.Audited]; got != audited {
			t.Errorf("%s: %d flows are audited, want %d", own, got, audited)
		}
		if l.in(sharedSite, protoTCP, tcp(1, 80, synFlag)) {
			t.Error("audit opens ingress")
		}
		l.resolves(false, "bad.test")
		if got := l.ask("other.test"); !got.InGroups || !got.Audited {
			t.Errorf("an unlisted name: %+v", got)
		}
	}

	self := l.wanted(l.eps[0])
	self.Own, self.Pod = "egressDefault: audit", "pod"
	for _, spec := range []string{"{egressDefault: deny}", "{egressDefault: reject}", "{egress: [{protocol: udp}]}", "{}"} {
		l.apply(documents(t, "sg g "+spec+"\nat g {securityGroupRefs: [{name: g}], endpoints: [{name: ep0}]}"))
		l.must(l.enforce.SetEndpoint(self))
		l.connect("beside a group with "+spec, spec == "{}", sharedSite, 81)
	}
	l.must(l.enforce.SetPod(self.Pod, []policy.Rules{{Tier: policy.TierNetwork, Direction: policy.Egress, Default: policy.Deny}}, nil))
	l.connect("above a NetworkPolicy", false, sharedSite, 81)
}

func TestNameWithAnAddressOpensNoOther(t *testing.T) {
	suite.Quick(t)
	l := newDomainLab(t)
	const proxy, proxy6, wide = "192.0.2.9", "2001:db8::9", "192.0.2.10"
	l.own(`{to: [{domain: "*"}, {cidr: "2001:db8:1::/48"}]}`)
	if !l.resolvesForOldResolver("api.example.org") {
		t.Error("an older resolver gets a no for a plain name")
	}
	l.resolve(0, sharedSite, 0, time.Hour, "api.example.org")
	l.connect("before the rule", true, sharedSite, 443)
	l.own(`{to: [{domain: "*"}, {cidr: "2001:db8:1::/48"}, {domain: "*.org", address: ` + wide + `},
		{domain: "*.example.org", address: ` + proxy + `}, {domain: "*.example.org", address: "` + proxy6 + `"}, {domain: own.example.org, address: ` + wide + `}]}`)
	l.connect("the address from before", false, sharedSite, 443)
	l.resolve(0, proxy, 0, time.Hour, "api.example.org")
	l.connect("the proxy", true, proxy, 443)
	for name, want := range map[string][2]string{"api.example.org": {proxy, proxy6}, "a.org": {wide}, "own.example.org": {wide}, "a.com": {}} {
		four, _ := netip.ParseAddr(want[0])
		six, _ := netip.ParseAddr(want[1])
		if got := l.ask(name); !got.InGroups || got.Address != four || got.Address6 != six {
			t.Errorf("%s: %+v, want %q", name, got, want)
		}
	}
	if l.resolvesForOldResolver("api.example.org") {
		t.Error("a resolver that knows no address gets a yes")
	}
}
