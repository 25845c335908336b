package allowlist

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"mknet/spec/policy"
)

// shop returns the options for a pod in the namespace shop of the cluster k.
func shop() Options {
	at := func(address string, ports ...ServicePort) *Service {
		return &Service{ClusterIPs: []netip.Addr{netip.MustParseAddr(address)}, Ports: ports}
	}
	web := ServicePort{policy.TCP, 80}
	https := ServicePort{policy.TCP, 443}
	services := map[string]*Service{
		"web.shop":    at("10.96.0.1", web, https, ServicePort{policy.UDP, 90}),
		"dns.shop":    at("10.96.0.2", ServicePort{policy.UDP, 53}, ServicePort{policy.TCP, 53}),
		"quic.shop":   at("10.96.0.3", ServicePort{policy.UDP, 443}),
		"many.shop":   at("fd00::4"),
		"db.shop":     {Ports: []ServicePort{{policy.TCP, 5432}}},
		"safe.shop":   {Ports: []ServicePort{web, https}},
		"db.team":     {},
		"out.shop":    {ExternalName: "web.shop"},
		"toweb.shop":  {ExternalName: "web.shop.svc.k"},
		"todb.shop":   {ExternalName: "db.shop.svc.k"},
		"topod.shop":  {ExternalName: "p.web.shop.svc.k"},
		"tonone.shop": {ExternalName: "none.shop.svc.k"},
	}
	for _, namespace := range strings.Fields("db dev org de corp zz") {
		services["api."+namespace] = at("10.96.0.5", web, https)
	}
	for i := range 5 {
		services[fmt.Sprintf("hop%d.shop", i+1)] = &Service{ExternalName: fmt.Sprintf("hop%d.shop.svc.k", i)}
	}
	services["hop0.shop"] = services["web.shop"]
	return Options{Idle: true, Cluster: &Cluster{
		Namespace: "shop", Domain: "k",
		Find:         func(name string) *Service { return services[name] },
		HasNamespace: func(name string) bool { return name == "ops" },
	}}
}

// byName spells the rules for a Service and its pods.
func byName(service, rest string) string {
	return fmt.Sprintf("%s.svc.k%s *.%[1]s.svc.k%[2]s", service, rest)
}

type serviceCase struct{ text, want, warning string }

func checkServices(t *testing.T, o Options, cases []serviceCase) {
	t.Helper()
	for _, c := range cases {
		l := mustParse(t, o, c.text)
		wantText(t, c.text, spelled(l.Set), c.want)
		wantPart(t, c.text, strings.Join(l.Warnings, "\n"), c.warning)
	}
}

func TestPortsOfServices(t *testing.T) {
	lookups := byName("web.shop", ":53/udp")
	checkServices(t, shop(), []serviceCase{
		{"web", "10.96.0.1:80 10.96.0.1:443 10.96.0.1:90/udp " + lookups, ""},
		{"web:443", "10.96.0.1:443 " + lookups, ""},
		{"web/tcp", "10.96.0.1:443 " + lookups, ""},
		{"web:1-80,80-442", "10.96.0.1:80 " + lookups, ""},
		{"web:81-442/tls", lookups, "no port 81-442/tls, only 80/tcp 443/tcp 90/udp"},
		{"web:80/udp", lookups, "no port 80/udp"},
		{"web:90", lookups, "write web:90/udp"},
		{"web/icmp", "10.96.0.1/icmp " + lookups, ""},
		{"dns:53", "10.96.0.2:53 " + byName("dns.shop", ":53/udp"), ""},
		{"quic", "10.96.0.3:443/udp " + byName("quic.shop", ":53/udp"), ""},
		{"many", "[fd00::4]:443 " + byName("many.shop", ":53/udp"), ""},
		{"p.db", "p.db.shop.svc.k/private p.db.shop.svc.k:5432/private", ""},
		{"db:1", byName("db.shop", ":1/private"), ""},
		{"safe", byName("safe.shop", "/private"), ""},
		{"!web:80", "!*.web.shop.svc.k:80 !10.96.0.1:80 !web.shop.svc.k:80 !web:80", ""},
		{"!none", "!none", "names no Service"},
	})
}

func TestNamesOfServices(t *testing.T) {
	web := "10.96.0.1:443 " + byName("web.shop", ":53/udp")
	checkServices(t, shop(), []serviceCase{
		{"web.shop:443", web, ""},
		{"web.shop.svc:443", web, ""},
		{"web.shop.svc.k.:443", web, ""},
		{"web.shop., web., *, localhost, 192.0.2.1:1", "web.shop web * localhost 192.0.2.1:1", ""},
		{"p.web:1 p.web.shop:1 p.out:1 q.p.db.shop:1", "p.web:1 p.web.shop:1 p.out:1 q.p.db.shop:1", ""},
		{"p.web.shop.svc:1", "p.web.shop.svc.k:1/private", ""},
		{"p.db.shop:1", "p.db.shop.svc.k:1/private", ""},
		{"p.db.team:1", "p.db.team.svc.k:1/private p.db.team:1", ""},
		{"*.shop.svc.k:1", "*.shop.svc.k:1/private", ""},
		{"*.svc.k:1", "*.svc.k:1/private", ""},
		{"*.shop", "*.shop", "write *.shop.svc for the Services"},
		{"*.ops:1 q.p.none.ops:1 none.test:1 none.org", "*.ops:1 q.p.none.ops:1 none.test:1 none.org", ""},
		{"none", "none", `the namespace "shop" has no "none"`},
		{"none.ops", "none.ops", `the namespace "ops" has no "none"`},

		{"api.db:80", "10.96.0.5:80 " + byName("api.db", ":53/udp"), ""},
		{"api.zz:443", "10.96.0.5:443 " + byName("api.zz", ":53/udp"), ""},
		{"api.dev:80", "10.96.0.5:80 " + byName("api.dev", ":53/udp"), ""},
		{"api.dev:443/private", "10.96.0.5:443 " + byName("api.dev", ":53/udp"), ""},
		{"api.dev api.org:80 api.de:80 api.corp:80", "api.dev api.org:80 api.de:80 api.corp:80", "taken as a site"},

		{"out:1", "out.shop.svc.k:1 web.shop:1", ""},
		{"tonone:1/private", "tonone.shop.svc.k:1/private none.shop.svc.k:1/private", ""},
		{"toweb:443", web + " toweb.shop.svc.k", ""},
		{"toweb:443/private", web + " toweb.shop.svc.k/private", ""},
		{"todb:1", byName("db.shop", ":1/private") + " todb.shop.svc.k:1/private", ""},
		{"topod:1", "p.web.shop.svc.k:1/private topod.shop.svc.k:1/private", ""},
	})
	reaches := func(entry string) bool { return len(mustParse(t, shop(), entry).ClusterIPs) > 0 }
	wantEach(t, "reaches a ClusterIP", reaches, "hop1 hop4", "hop5")
	mustParse(t, shop(), "host,db\na.test,web")
	wantRefusal(t, shop(), "No Service has that name", "web none")
	wantRefusal(t, shop(), "No Service has that name", "web db.")
}

func TestFactsAboutTheServicesOfAList(t *testing.T) {
	l := mustParse(t, shop(), "web dns.shop db:80/tcp a.test:80/tcp")
	wantText(t, "ClusterIPs", l.ClusterIPs, "map[dns.shop.svc.k:[10.96.0.2] web.shop.svc.k:[10.96.0.1]]")
	wantText(t, "spellings", l.Spellings,
		"map[10.96.0.1:web 10.96.0.2:dns.shop db.shop.svc.k:db dns.shop.svc.k:dns.shop web.shop.svc.k:web]")
	wantPart(t, "other sites", l.OtherSites, "a.test:80/tcp also")
	wantPart(t, "other sites", mustParse(t, shop(), "*").OtherSites, "every site")
	for service, want := range map[string]string{"web": "[10.244.0.0/16]", "*.shop.svc": "[10.244.0.0/16]", "db": "[]"} {
		l := mustParse(t, shop(), service, "10.244.0.0/16 10.0.0.1 192.0.2.0/24")
		wantText(t, service, l.NetworksBesideServices(), want)
	}
}

func TestAPodHasAtMost8192Pairs(t *testing.T) {
	o := shop()
	o.Stored = true
	most := "db:" + strings.Repeat("1,", 4096)
	mustParse(t, o, most)
	wantRefusal(t, o, "more than 8192 pairs", most, "a.test")
}
