package policy

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// A slip in the place or the value of a policy or an allow list must not give an endpoint without one.
func TestSlipsGiveNoOpenEndpoint(t *testing.T) {
	n := node.New(t, node.PodPool)
	expand := strings.NewReplacer("RULES", `{"egressDefault":"reject"}`, "SITES", `{"entries":["192.0.2.1"]}`).Replace
	add := func(members, args string) error {
		ns, keys := netlab.New(t), node.Keys{"mode": "veth"}
		netlab.Must(t, json.Unmarshal([]byte("{"+expand(members)+"}"), &keys))
		for key, value := range keys {
			if value == nil {
				keys[key] = json.RawMessage("null")
			}
		}
		_, err := n.CNI(t, node.Call{Verb: "ADD", ContainerID: ns.Name, Netns: ns.Path(), IfName: "eth0", Config: keys, Args: expand(args)})
		return err
	}
	refused := func(input string, reply any, key string) {
		t.Helper()
		if !strings.Contains(fmt.Sprint(reply), key) {
			t.Errorf("%s: got %v, want a refusal with %q", input, reply, key)
		}
	}
	for members, key := range map[string]string{
		`"policy":null`:                   "policy null",
		`"Policy":RULES`:                  "Policy",
		`"hostAccess":null`:               "hostAccess null",
		`"runtimeConfig":{"Policy":null}`: "runtimeConfig.Policy",
		`"runtimeConfig":{"policy":RULES,"POLICY":{"egressDefault":"allow"}}`: "twice",
		`"runtimeConfig":{"bandwidth":{"policy":RULES}}`:                      "bandwidth.policy",
		`"args":{"policy":null}`:                                              "args.policy",
		`"args":{"cni":{"policy":RULES}}`:                                     "args.cni.policy",
		`"args":{"CNI":{"polcy":"egressDefault: reject"}}`:                    "args.CNI.polcy",
		`"args":{"cni":{"mknet":RULES}}`:                                      "mknet.egressDefault",
		`"dns":{"policy":RULES}`:                                              "dns.policy",
		`"ipam":{"type":"static","policy":RULES}`:                             "ipam.policy",
		`"capabilities":{"policy":RULES}`:                                     "capabilities.policy",
		`"capabilities":{"Policy":true}`:                                      "capabilities.Policy",
		`"publishPorts":null`:                                                 "publishPorts null",
		`"args":{"hostAccess":"deny"}`:                                        "args.hostAccess",
		`"args":{"cni":{"publishPorts":false}}`:                               "args.cni.publishPorts",
		`"list":null`:                                                         "list null",
		`"args":{"list":SITES}`:                                               "args.list",
		`"args":{"cni":{"List":SITES}}`:                                       "args.cni.List",
		`"args":{"cni":{"lsit":"entries: []"}}`:                               "args.cni.lsit",
		`"dns":{"list":SITES}`:                                                "dns.list",
		`"ipam":{"type":"static","list":SITES}`:                               "ipam.list",
		`"capabilities":{"list":SITES}`:                                       "capabilities.list",
		`"capabilities":{"List":true}`:                                        "capabilities.List",
		`"capabilities":{"lists":true}`:                                       "capabilities.lists",
		`"capabilities":{"list":true}`:                                        "has passed no list",
		`"capabilities":{"list":true},"policy":{"deny":["a.test"]}`:           "has passed no list",
		`"capabilities":{"list":true},"policy":{"egressDefault":"allow"}`:     "has passed no list",
		`"runtimeConfig":{"list":null},"policy":{"deny":["a.test"]}`:          "runtimeConfig.list",
		`"runtimeConfig":{"list":null}`:                                       "runtimeConfig.list",
		`"runtimeConfig":{"list":""}`:                                         "runtimeConfig.list",
		`"runtimeConfig":{"list":[]}`:                                         "runtimeConfig.list",
		`"runtimeConfig":{"lists":SITES}`:                                     "runtimeConfig.lists",
		`"runtimeConfig":{"bandwidth":{"list":SITES}}`:                        "bandwidth.list",
	} {
		refused(members, add(members, ""), key)
	}
	refused("CNI_ARGS", add("", "IgnoreUnknown=1;POLICY=RULES"), "POLICY")
	refused("CNI_ARGS", add("", "IgnoreUnknown=1;LIST=SITES"), "LIST")

	for members, words := range map[string]string{
		`"policy":null`:                   "policy is null",
		`"basePolicy":null`:               "basePolicy is null",
		`"policy":{ }`:                    "policy is empty",
		`"Policy":RULES`:                  "unknown field",
		`"policy":RULES,"policy":null`:    "duplicate field",
		`"policy":{"egressDefault":null}`: "is null",
		`"policy":{"egressDefault":"reject","egressDefault":"allow"}`: "refused",
	} {
		ns := netlab.New(t)
		body := fmt.Sprintf(`{"network":"n","containerID":%q,"ifName":"eth0","mode":"veth","netnsPath":%q,%s}`, ns.Name, ns.Path(), expand(members))
		refused(body, netlab.Run(t, "curl", "-sS", "--unix-socket", n.Socket, "--json", body, "http://mknetd/v1/endpoints"), words)
	}

	// A runtime drops these keys before it calls mk-cni.
	const list = "/etc/cni/net.d/slip.conflist"
	netlab.Must(t, os.MkdirAll("/etc/cni/net.d", 0o755))
	defer os.Remove(list)
	for members, words := range map[string]string{
		`"policy":RULES,"plugins":[{"type":"mk-cni"}]`:                                               "beside",
		`"plugins":[{"type":"mk-cni"},{"type":"portmap","Policy":RULES}]`:                            "portmap",
		`"plugins":[{"type":"mk-cni","policy":RULES,"policy":{"ingress":[]}}]`:                       "duplicate field",
		`"plugins":[{"type":"mk-cni","capabilities":{"dns":true},"runtimeConfig":{"policy":RULES}}]`: "runtimeConfig",
	} {
		netlab.Must(t, os.WriteFile(list, fmt.Appendf(nil, `{"name":%q,%s}`, node.Network, expand(members)), 0o600))
		refused(members, add("", ""), words)
		refused(members, n.Command("doctor", "--check", "cni"), "loses a policy")
	}
	for members, words := range map[string]string{
		`"list":SITES,"plugins":[{"type":"mk-cni"}]`:                                               "beside",
		`"list":SITES,"plugins":[{"type":"mk-cni","policy":{"ingress":[]}}]`:                       "beside",
		`"plugins":[{"type":"mk-cni"},{"type":"portmap","List":SITES}]`:                            "portmap",
		`"plugins":[{"type":"mk-cni","list":SITES,"list":{"mode":"audit"}}]`:                       "duplicate field",
		`"plugins":[{"type":"mk-cni","capabilities":{"dns":true},"runtimeConfig":{"list":SITES}}]`: "runtimeConfig",
	} {
		netlab.Must(t, os.WriteFile(list, fmt.Appendf(nil, `{"name":%q,%s}`, node.Network, expand(members)), 0o600))
		refused(members, add("", ""), words)
		refused(members, n.Command("doctor", "--check", "cni"), "loses an allow list")
	}
	for _, slip := range []struct{ closed, open string }{
		{`"hostAccess": "deny"`, `"hostAccess": "allow"`},
		{`"publishPorts": false`, `"publishPorts": true`},
	} {
		for members, words := range map[string]string{
			`CLOSED,"plugins":[{"type":"mk-cni"}]`:                    "beside",
			`"plugins":[{"type":"mk-cni"},{"type":"portmap",CLOSED}]`: "portmap",
			`"plugins":[{"type":"mk-cni","args":{"cni":{CLOSED}}}]`:   "inside another key",
			`"plugins":[{"type":"mk-cni","dns":{CLOSED}}]`:            "inside another key",
			`"plugins":[{"type":"mk-cni",CLOSED,OPEN}]`:               "duplicate field",
		} {
			members = strings.NewReplacer("CLOSED", slip.closed, "OPEN", slip.open).Replace(members)
			netlab.Must(t, os.WriteFile(list, fmt.Appendf(nil, `{"name":%q,%s}`, node.Network, members), 0o600))
			refused(members, add("", ""), words)
			refused(members, add(`"runtimeConfig":{"policy":RULES}`, ""), words)
			refused(members, n.Command("doctor", "--check", "cni"), "loses "+slip.closed)
		}
	}
	const single = "/etc/cni/net.d/slip.conf"
	netlab.Must(t, os.Remove(list))
	for members, words := range map[string]string{
		`"args":{"cni":{"hostAccess":"deny"}}`:                              "inside another key",
		`"hostAccess":"deny","hostAccess":"allow"`:                          "duplicate field",
		`"policy":RULES,"policy":{"ingress":[]}`:                            "duplicate field",
		`"capabilities":{"dns":true},"runtimeConfig":{"hostAccess":"deny"}`: "runtimeConfig",
		`"capabilities":{"dns":true},"runtimeConfig":{"list":SITES}`:        "runtimeConfig",
	} {
		text := fmt.Appendf(nil, `{"name":%q,"type":"mk-cni",%s}`, node.Network, expand(members))
		netlab.Must(t, os.WriteFile(single, text, 0o600))
		refused(members, add("", ""), words)
		refused(members, add("", ""), single)
		refused(members, n.Command("doctor", "--check", "cni"), words)
	}
	netlab.Must(t, os.Remove(single))
	if made := n.List(t); len(made) > 0 {
		t.Fatalf("the slips have made %d endpoints", len(made))
	}

	netlab.Must(t, os.WriteFile(list, fmt.Appendf(nil, `{"name":%q,"plugins":[{"type":"mk-cni"},{"type":"other","policy":{"type":"k8s"},"list":{"of":1}}]}`, node.Network), 0o600))
	netlab.Must(t, add(`"policy":RULES,"runtimeConfig":{"policy":null}`, ""))
	netlab.Must(t, add(`"capabilities":{"policy":true},"args":{"podman_labels":{"policy":"no-egress"}}`, "IgnoreUnknown=1;POLICY=gold"))
	netlab.Must(t, add(`"list":SITES,"args":{"list":["a"],"podman_labels":{"list":"entries"}}`, "IgnoreUnknown=1;LIST=a,b"))

	// These slips open nothing: the key would change nothing, or mk-cni's entry says what the user wants.
	for members, keys := range map[string]string{
		`"hostAccess":"deny","plugins":[{"type":"mk-cni"}]`:      `"mode":"multikernel","args":{"hostAccess":"deny"}`,
		`"hostAccess":"deny","plugins":[{"type":"mk-cni",OWN}]`:  `"hostAccess":"allow"`,
		`"publishPorts":false,"plugins":[{"type":"mk-cni",OWN}]`: `"ipMasq":false`,
		`"plugins":[{"type":"mk-cni",OWN,OWN}]`:                  `"publishPorts":true`,
		`"publishPorts":true,"plugins":[{"type":"mk-cni",OWN}]`:  `"args":{"labels":{"hostAccess":"deny"}}`,
	} {
		members = strings.ReplaceAll(members, "OWN", keys)
		netlab.Must(t, os.WriteFile(list, fmt.Appendf(nil, `{"name":%q,%s}`, node.Network, members), 0o600))
		netlab.Must(t, add(keys, ""))
	}
}
