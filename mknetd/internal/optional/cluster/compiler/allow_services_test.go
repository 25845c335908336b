package compiler

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"mknet/spec/allowlist"
	"mknet/spec/policy"
	"mknet/tests/lab/kube"
	"mknet/tests/lab/netlab"
)

func manyPorts(address string, first, count int) string {
	var ports []string
	for i := range count {
		ports = append(ports, fmt.Sprintf("{port: %d}", first+i))
	}
	return "{clusterIP: " + address + ", ports: [" + strings.Join(ports, ", ") + "]}"
}

func serviceCluster() (*settled, *kernel) {
	p, k := tenantCluster(0)
	for name, spec := range map[string]string{
		"db.tenant":     "{clusterIP: 10.96.0.2, ports: [{port: 5432}, {port: 9, protocol: UDP}]}",
		"db.shop":       "{clusterIP: 10.96.0.3, ports: [{port: 5432}, {port: 443}]}",
		"example.org":   "{clusterIP: 10.96.0.4, ports: [{port: 80}]}",
		"example.de":    "{clusterIP: 10.96.0.5, ports: [{port: 80}]}",
		"wide.tenant":   manyPorts("10.96.0.6", 1, allowlist.MaxServicePorts+1),
		"set.tenant":    "{clusterIP: None, ports: [{port: 443}, {port: 22}]}",
		"acme.cloud":    "{clusterIP: None}",
		"corp.internal": "{type: ExternalName, externalName: example.net}",
		"ext.tenant":    "{type: ExternalName, externalName: example.net.}",
		"alias.tenant":  "{type: ExternalName, externalName: db.shop.svc.cluster.local}",
		"loop.tenant":   "{type: ExternalName, externalName: loop.tenant.svc.cluster.local}",
	} {
		p.SetService(kube.Service(name, spec))
	}
	return p, k
}

// opened prints the rules of LocalPod(0), without those that only let a name resolve. "~" is svc.cluster.local.
func opened(k *kernel) string {
	var all []string
	for _, tier := range k.Pods[string(kube.LocalPod(0).UID)].Rules {
		for _, r := range tier.List {
			if r.TLS {
				r.Protocol = policy.TLS
			}
			port := fmt.Sprintf(":%d/%s", r.Ports[0].From, r.Protocol)
			for _, network := range r.CIDRs {
				all = append(all, network.Addr().String()+port)
			}
			for _, d := range r.Domains {
				all = append(all, d.Pattern+port+map[bool]string{true: "/private"}[d.Private])
			}
		}
	}
	all = slices.DeleteFunc(all, func(text string) bool { return strings.HasSuffix(text, ":53/udp") })
	return strings.ReplaceAll(strings.Join(sorted(all), " "), "svc.cluster.local", "~")
}

func TestNamesOfServices(t *testing.T) {
	for _, c := range []struct{ list, open, fault string }{
		{"db:5432 DB.tenant:5432/private postgres://db.tenant.svc", "10.96.0.2:5432/tcp", ""},
		{"db.shop.svc.cluster.local.:5432/private db.shop:5432", "10.96.0.3:5432/tcp", ""},
		{"db example.com", "10.96.0.2:5432/tcp 10.96.0.2:9/udp example.com:443/tls", ""},
		{"example.com not db", "example.com:443/tls", "left out"},
		{"db:*", "10.96.0.2:5432/tcp", ""},
		{"db:9", "", "the Service db has no port 9, only 5432/tcp 9/udp"},
		{"wide:65", "10.96.0.6:65/tcp", ""},
		{"bd:5432", "bd:5432/tcp", `bd names no Service: the namespace "tenant" has no "bd"`},
		{"bd.tenant:5432", "bd.tenant:5432/tcp", "names no Service"},
		{"db.corp:5432/private", "db.corp:5432/tcp/private", ""},
		{"example.org:80/private", "example.org:80/tcp/private", "write example.org.svc"},
		{"example.de:80", "example.de:80/tcp", "taken as a site"},
		{"example.org.svc:80", "10.96.0.4:80/tcp", ""},
		{"db.shop", "db.shop:443/tls", "taken as a site"},
		{"db.shop:443/private", "10.96.0.3:443/tcp", ""},
		{"db.shop.:5432", "db.shop:5432/tcp", ""},
		{"set", "*.set.tenant.~:443/tls/private set.tenant.~:443/tls/private", ""},
		{"a.set:22 b.set.tenant:22", "a.set.tenant.~:22/tcp/private b.set.tenant.~:22/tcp/private", ""},
		{"*.shop.svc.cluster.local:80", "*.shop.~:80/tcp/private", ""},
		{"*.tenant:80 *:81", "*.tenant:80/tcp *:81/tcp", "write *.tenant.svc"},
		{"pg.db.shop:5432", "pg.db.shop:5432/tcp", ""},
		{"pg.acme.cloud:22", "pg.acme.cloud.~:22/tcp/private pg.acme.cloud:22/tcp", ""},
		{"git.corp.internal/private", "git.corp.internal:443/tls/private", ""},
		{"corp.internal/private", "corp.internal:443/tls/private", "taken as a site"},
		{"db:9", "", "write db:9/udp"},
		{"gone example.com", "", "No Service has that name now"},
		{"a:1 b:1", "a:1/tcp b:1/tcp", "yet; b names no Service"},
		{"ext", "example.net:443/tls ext.tenant.~:443/tls", ""},
		{"alias:5432", "10.96.0.3:5432/tcp alias.tenant.~:5432/tcp", ""},
		{"loop:80", "loop.tenant.~:80/tcp", ""},
	} {
		p, k := serviceCluster()
		p.Set(kube.Annotated(kube.LocalPod(0), allowKey, c.list))
		faults := p.Faults()
		told := (len(faults) > 0) == (c.fault != "") && strings.Contains(fmt.Sprint(faults), c.fault)
		if opened(k) != c.open || !told {
			t.Errorf("%q opens %q with the faults %v; want %q and %q", c.list, opened(k), faults, c.open, c.fault)
		}
	}
}

func TestDenialsOfServices(t *testing.T) {
	const db = "10.96.0.3"
	for _, c := range []struct {
		allowed, denied string
		closed          bool
		fault           string
	}{
		{"10.96.0.0/12:*", "db.shop.svc", true, ""},
		{"db.shop.svc", "*.shop.svc", true, "stays closed"},
		{"db.shop.svc", "*.cluster.local", true, "stays closed"},
		{"alias:5432", "*.shop.svc", true, "stays closed"},
		{"db.shop.svc", "*.tenant.svc", false, ""},
		{"db.shop.svc", "dbb", false, "dbb names no Service"},
	} {
		p, k := serviceCluster()
		p.Set(kube.Annotated(kube.LocalPod(0), allowKey, c.allowed, denyKey, c.denied))
		closed := slices.ContainsFunc(k.Pods[string(kube.LocalPod(0).UID)].Rules[0].List, func(r policy.Rule) bool {
			return r.Action == policy.Deny && strings.Contains(fmt.Sprint(r.CIDRs), db+"/32")
		})
		if faults := fmt.Sprint(p.Faults()); closed != c.closed || !strings.Contains(faults, c.fault) {
			t.Errorf("%+v: closed %t, with the faults %s", c, closed, faults)
		}
	}
}

func TestOwnNamespaceIsNoTopLevelDomain(t *testing.T) {
	p, k := serviceCluster()
	pod := kube.Annotated(kube.LocalPod(0), allowKey, "db.shop")
	pod.Namespace = "shop"
	p.Set(pod)
	if got := opened(k); got != "10.96.0.3:443/tcp 10.96.0.3:5432/tcp" {
		t.Errorf("db.shop opens %q in shop", got)
	}
}

func TestOnlyAListedServiceChangesRules(t *testing.T) {
	p, k := serviceCluster()
	p.Set(kube.Annotated(kube.LocalPod(0), allowKey, "db:80"))
	p.SetService(kube.Service("other.tenant", manyPorts("10.96.0.9", 80, 1)))
	if p.HasBacklog() {
		t.Error("another Service makes work for the pod")
	}
	p.SetService(kube.Service("db.tenant", manyPorts("10.96.0.2", 80, 1)))
	p.finish()
	if opened(k) != "10.96.0.2:80/tcp" {
		t.Errorf("the new port gives %q", opened(k))
	}
	wantFaults(t, p)
}

func TestServicesOfOthersCannotCloseAList(t *testing.T) {
	const services = 500
	p, k := serviceCluster()
	p.Set(kube.Annotated(kube.LocalPod(0), allowKey, "192.0.2.9:80 "+kube.Entries(services, "s%d.other.svc")))
	setPorts := func(count int) {
		for i := range services + 1 {
			address := fmt.Sprintf("10.97.%d.%d", i/256, i%256)
			p.SetService(kube.Service(fmt.Sprintf("s%d.other", i), manyPorts(address, 1, count)))
		}
		p.finish()
	}
	setPorts(4)
	wantFaults(t, p)
	if got := strings.Count(opened(k), "10.97."); got != 4*services {
		t.Errorf("%d ports of Services are open, want %d", got, 4*services)
	}
	setPorts(20)
	netlab.Contains(t, fmt.Sprint(p.Faults()), "only with whole domain names")
	if !leaves(k, kube.LocalPod(0), 80) {
		t.Error("the other entries are closed")
	}
}

func TestNoticeOfANetworkBesideAService(t *testing.T) {
	for list, want := range map[string]int{
		"db.shop.svc:5432 10.200.0.0/16:8080": 1,
		"db.shop.svc:5432 10.1.0.0/16:8080":   0,
		"set:80 10.200.0.0/16:8080":           0,
	} {
		p, _ := serviceCluster()
		p.Set(kube.Annotated(kube.LocalPod(0), allowKey, list))
		if got := p.Notices(); len(got) != want {
			t.Errorf("%q: got %v, want %d notices", list, got, want)
		}
	}
}
