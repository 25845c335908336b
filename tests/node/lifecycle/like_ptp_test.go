package lifecycle

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/containernetworking/cni/libcni"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// shippedLists have the keys of the runtimes' own lists. MAIN is the entry that makes the interface, without its end.
var shippedLists = map[string]string{
	"Nomad": `"cniVersion": "0.4.0", "plugins": [{"type": "loopback"},
		MAIN, "bridge": "nomad", "ipMasq": true, "isGateway": true, "forceAddress": true, "hairpinMode": false},
		{"type": "firewall", "backend": "iptables", "iptablesAdminChainName": "CNI-ADMIN"},
		{"type": "portmap", "capabilities": {"portMappings": true}, "snat": true}]`,
	"containerd": `"cniVersion": "1.0.0", "plugins": [
		MAIN, "bridge": "cni0", "isGateway": true, "ipMasq": true, "promiscMode": true},
		{"type": "portmap", "capabilities": {"portMappings": true}}]`,
	"CRI-O": `"cniVersion": "1.0.0", "plugins": [
		MAIN, "bridge": "cni0", "isGateway": true, "ipMasq": true, "hairpinMode": true}]`,
	"podman": `"cniVersion": "0.4.0", "plugins": [
		MAIN, "Documentation": "/usr/share/doc/ptp.md", "ipMasq": true},
		{"type": "portmap", "capabilities": {"portMappings": true}}, {"type": "firewall"}, {"type": "tuning"}]`,
}

// generatedList returns a list with some of ptp's keys.
func generatedList(r *rand.Rand) string {
	pick := func(choices ...string) string { return choices[r.IntN(len(choices))] }
	return `"cniVersion": "` + pick("0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0") + `", "plugins": [` +
		pick("", `{"type": "loopback"}, `) +
		`MAIN, "ipMasq": true` + pick("", `, "mtu": 1400`, `, "mtu": 0`) + pick("", `, "ipMasqBackend": "iptables"`) +
		pick("", `, "dns": {}`, `, "dns": {"nameservers": ["192.0.2.53"], "search": ["a.test"]}`) +
		pick("", `, "args": {"labels": {"a": "b"}}`, `, "comment": "a"`) + "}" +
		pick("", `, {"type": "loopback"}`, `, {"type": "tuning"}`) + "]"
}

var removeAdvice = regexp.MustCompile(`^.*?failed \(add\): (\w+) .*: remove it`)

// A list that works with ptp works with mk-cni, at once or after the advice of its errors.
func TestListsOfPtpWork(t *testing.T) {
	n := node.New(t)
	cni := libcni.NewCNIConfigWithCacheDir([]string{filepath.Dir(netlab.Program(t, "ptp"))}, n.Dir, nil)
	t.Cleanup(func() { node.PurgeReference(t) })
	lists := maps.Clone(shippedLists)
	r := rand.New(rand.NewPCG(1, 6))
	for i := range 8 {
		lists[fmt.Sprint("generated ", i)] = generatedList(r)
	}
	ipam := fmt.Sprintf(`"ipam": {"type": "host-local", "dataDir": %q, "ranges": [[{"subnet": "10.45.0.0/24"}]],
		"routes": [{"dst": "0.0.0.0/0"}]}`, t.TempDir())
	try := func(t *testing.T, text string) error {
		list, err := libcni.NetworkConfFromBytes([]byte(text))
		netlab.Must(t, err)
		pod := netlab.New(t)
		rt := &libcni.RuntimeConf{ContainerID: "c", NetNS: pod.Path(), IfName: "eth0"}
		defer func() { netlab.Must(t, cni.DelNetworkList(context.Background(), list, rt)) }()
		if _, err := cni.AddNetworkList(t.Context(), list, rt); err != nil {
			return err
		}
		pod.Run(t, "ping", "-c1", "-w10", netlab.InternetAddr)
		return nil
	}
	for name, list := range lists {
		t.Run(name, func(t *testing.T) {
			with := func(keys string) string {
				return `{"name": "copied", ` + strings.Replace(list, "MAIN", "{"+keys+", "+ipam, 1) + "}"
			}
			netlab.Must(t, try(t, with(`"type": "ptp"`)))
			text := with(fmt.Sprintf(`"type": "mk-cni", "socket": %q, "cacheDir": %q`, n.Socket, n.Dir+"/cache"))
			for err := try(t, text); err != nil; err = try(t, text) {
				text = followAdvice(t, text, err)
			}
		})
	}
}

func followAdvice(t *testing.T, text string, advice error) string {
	var list map[string]any
	netlab.Must(t, json.Unmarshal([]byte(text), &list))
	for _, plugin := range list["plugins"].([]any) {
		entry := plugin.(map[string]any)
		key := removeAdvice.FindStringSubmatch(advice.Error())
		switch {
		case entry["type"] != "mk-cni":
		case key != nil && entry[key[1]] != nil:
			delete(entry, key[1])
		case entry["mode"] == nil && strings.Contains(advice.Error(), `add "mode": "veth"`):
			entry["mode"] = "veth"
		default:
			t.Fatalf("no advice that helps: %v", advice)
		}
	}
	changed, err := json.Marshal(list)
	netlab.Must(t, err)
	return string(changed)
}
