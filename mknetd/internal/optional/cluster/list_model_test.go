package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
	"mknet/tests/lab/sites"
	"mknet/tests/lab/suite"
)

// This test is in this package because only here a pod has an API server.

// listModel is all that decides about a connection. An entry is HOST:PORT, and a denial may lack its port.
type listModel struct {
	allowed, denied map[string]bool
	audits          bool
}

// has looks for an entry that matches a site, by its name, a wildcard or its address.
func has(entries map[string]bool, s site, port string) bool {
	_, domain, _ := strings.Cut(s.name, ".")
	return slices.ContainsFunc([]string{s.name, "*." + domain, s.address}, func(host string) bool {
		return entries[host] || entries[host+":"+port]
	})
}

func (m listModel) resolves(name string) bool {
	byName := site{name: name}
	listed := has(m.allowed, byName, "80") || has(m.allowed, byName, "81")
	return !has(m.denied, byName, "") && (listed || m.audits)
}

func (m listModel) connects(s site, port string) bool {
	return !has(m.denied, s, port) && (has(m.allowed, s, port) || m.audits)
}

// revokes says if revoke must succeed: it refuses to leave its entry open.
func (m listModel) revokes(entry string) bool {
	name, port, _ := strings.Cut(entry, ":")
	rest := maps.Clone(m.allowed)
	delete(rest, entry)
	return m.allowed[entry] && !m.audits && (!has(rest, site{name: name}, port) || has(m.denied, site{name: name}, port))
}

type site struct{ name, address string }

var (
	modelSites = []site{
		{"a.ok.test", "203.0.113.1"}, {"b.ok.test", "203.0.113.2"}, {"c.test", "203.0.113.3"}, {"", "203.0.113.9"},
	}
	modelEntries = strings.Fields("a.ok.test:80 a.ok.test:81 b.ok.test:80 *.ok.test:80 *.ok.test:81 c.test:81 203.0.113.9:80")
	modelDenials = strings.Fields("a.ok.test b.ok.test b.ok.test:80 *.ok.test:81 c.test 203.0.113.9 203.0.113.1:81")
)

const firstEntry, firstDenial = "a.ok.test:80", "b.ok.test"

func firstModel() listModel {
	return listModel{allowed: map[string]bool{firstEntry: true}, denied: map[string]bool{firstDenial: true}}
}

// listUser is a workload.
type listUser struct {
	*netlab.Namespace
	kind   string
	name   string   // for `mknetd flows`
	words  []string // by which `mknetd policy` names its list; a pod of Kubernetes has none
	model  listModel
	second func(listModel) bool // whether a second network is open; nil if the workload cannot get one
	reuse  func()               // gives its ID to a new workload; nil if no runtime does that
	// These are nil unless a runtime states the list.
	writers *twoWriters
	put     func(entries []string)
}

// secondServer is on the host, behind a second network.
const secondServer = "192.0.2.1:82"

// A node of a cluster serves no Docker. So the pod has a host of its own, and gets the same edits.

func TestListsFollowTheirModel(t *testing.T) {
	suite.Slow(t)
	playOnOneNode(t, 1, 24)
}

func TestListOfAPodFollowsItsModel(t *testing.T) {
	suite.Slow(t)
	playOnAPod(t, 1, 24)
}

func TestListsFollowTheirModelForLong(t *testing.T) { playOnOneNode(t, 2, 120) }

func TestListOfAPodFollowsItsModelForLong(t *testing.T) { playOnAPod(t, 2, 120) }

func playOnOneNode(t *testing.T, seed uint64, steps int) {
	n := node.Prepare(t, node.PodPool)
	mountState(t, n)
	n.Start(t)
	serveModelSites(t, n)
	playListEdits(t, n, startListUsers(t, n), seed, steps, func(listModel) {})
}

func playOnAPod(t *testing.T, seed uint64, steps int) {
	c := prepareSandboxes(t)
	mountState(t, c.Node)
	c.Start(t)
	<-c.api.patches
	c.AddUplink6(t)
	serveModelSites(t, c.Node)
	pod := c.add(t, "jobs", "pod", nil, allowKey, firstEntry, denyKey, firstDenial)
	user := &listUser{Namespace: pod.Namespace, kind: "pod", name: "pod", second: whileAuditing}
	playListEdits(t, c.Node, []*listUser{user}, seed, steps, func(m listModel) {
		for len(c.api.patches) > 0 { // each start of mknetd sends one, and the server has room for few
			<-c.api.patches
		}
		c.annotate(pod, allowKey, joinKeys(m.allowed), denyKey, joinKeys(m.denied),
			"mknet.internal/audit", fmt.Sprint(m.audits))
	})
}

func whileAuditing(m listModel) bool { return m.audits }

// mountState gives mknetd a disk that a test can fill.
func mountState(t *testing.T, n *node.Node) {
	dir := n.Dir + "/state"
	netlab.Must(t, os.MkdirAll(dir, 0o700))
	netlab.Must(t, syscall.Mount("tmpfs", dir, "tmpfs", 0, "mode=0700,size=2m"))
	t.Cleanup(func() { netlab.Must(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
}

// fillState leaves no room on the disk of mountState.
func fillState(t *testing.T, n *node.Node) (makeRoom func()) {
	filler := n.Dir + "/state/filler"
	if err := os.WriteFile(filler, make([]byte, 2<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("fill the disk: %v", err)
	}
	return func() { netlab.Must(t, os.Remove(filler)) }
}

func playListEdits(t *testing.T, n *node.Node, users []*listUser, seed uint64, steps int, annotate func(listModel)) {
	random := rand.New(rand.NewPCG(seed, 0))
	var history []string
	for _, u := range users {
		u.model = firstModel()
	}
	for step := range steps {
		isDiskFull := step%8 == 3 && users[0].words != nil
		roll := rollEdit(random, isDiskFull)
		var makeRoom func()
		if isDiskFull {
			history = append(history, "(the disk is full)")
			makeRoom = fillState(t, n)
		}
		if step%8 == 7 {
			history = append(history, "(mknetd restarts)")
			n.Kill(t)
			n.Start(t)
		}
		for _, u := range users {
			edit, succeeds := u.model.next(roll)
			if u.writers != nil && succeeds {
				u.writers.edit(edit)
				u.model = u.writers.sum()
			}
			if u == users[0] {
				history = append(history, strings.Join(edit, " "))
			}
			u.edit(t, n, edit, succeeds, history)
		}
		annotate(users[0].model)
		if isDiskFull {
			history = append(history, "(mknetd restarts, and the disk has room again)")
			n.Kill(t)
			n.Start(t)
			makeRoom()
		}
		if step%3 == 1 {
			history = append(history, playPut(t, n, users, random, step%2 == 0))
		}
		if step%6 == 5 {
			history = append(history, "(IDs are used again)")
		}
		for _, u := range users {
			if step%6 == 5 && u.reuse != nil {
				u.reuse()
				u.writers.restart()
				u.model = u.writers.sum()
			}
			u.mustFollowItsModel(t, n, history)
		}
	}
}

// mustFollowItsModel explains a mismatch. A second try tells a lost packet from a wrong rule, but the test still fails.
func (u *listUser) mustFollowItsModel(t *testing.T, n *node.Node, history []string) {
	err := u.compare(t)
	for end := time.Now().Add(node.Patience); err != nil && u.words == nil && time.Now().Before(end); {
		err = u.compare(t) // a pod's change goes through a watch
	}
	if err != nil {
		flows := n.Command("flows", u.name)
		t.Fatalf("%s after %q: %v\nthe error of a second try: %v\nthe flow records before it:\n%s",
			u.kind, history, err, u.compare(t), flows)
	}
}

func joinKeys(entries map[string]bool) string {
	return strings.Join(slices.Sorted(maps.Keys(entries)), ", ")
}

// editRoll chooses an edit, which is the same for all models.
type editRoll struct {
	dice          int
	entry, denial string
}

func rollEdit(random *rand.Rand, onlyCloses bool) editRoll {
	roll := editRoll{
		entry:  modelEntries[random.IntN(len(modelEntries))],
		denial: modelDenials[random.IntN(len(modelDenials))],
		dice:   random.IntN(20),
	}
	if onlyCloses {
		roll.dice = 6 + roll.dice%6 // revoke or deny
	}
	return roll
}

// next changes the model, and returns the command with its outcome.
func (m *listModel) next(roll editRoll) (edit []string, succeeds bool) {
	entry := roll.entry
	denial := roll.denial
	switch dice := roll.dice; {
	case dice < 6:
		m.allowed[entry] = true
		return []string{"allow", entry}, true
	case dice < 9:
		succeeds = m.revokes(entry)
		if succeeds {
			delete(m.allowed, entry)
		}
		return []string{"revoke", entry}, succeeds
	case dice < 12:
		m.denied[denial] = true
		return []string{"deny", denial}, true
	case dice < 16:
		succeeds = m.denied[denial]
		delete(m.denied, denial)
		return []string{"revoke", "--deny", denial}, succeeds
	case dice < 18:
		m.audits = !m.audits
		if m.audits {
			return []string{"audit"}, true
		}
		return []string{"enforce"}, true
	case dice < 19:
		m.audits = false
		return []string{"set"}, true
	}
	*m = firstModel()
	return []string{"remove"}, true
}

// edit gives set the list that show has printed.
func (u listUser) edit(t *testing.T, n *node.Node, edit []string, succeeds bool, history []string) {
	if u.words == nil {
		return
	}
	args := slices.Concat([]string{"policy", "--config", n.Config}, edit[:1], u.words, edit[1:])
	if edit[0] == "set" {
		show := append([]string{"policy", "show", "--config", n.Config, "-o", "list"}, u.words...)
		shown := netlab.Output(t, n.Daemon, show...)
		args = append(args, "-f", netlab.WriteFile(t, shown))
	}
	if out, err := netlab.Try(n.Daemon, args...); (err == nil) != succeeds {
		t.Fatalf("%s after %q: want success: %t, got %v %s", u.kind, history, succeeds, err, out)
	}
}

func (u listUser) compare(t *testing.T) error {
	m := u.model
	var targets []string
	var isOpen []bool
	for _, s := range modelSites {
		if s.name != "" && u.resolves(t, s.name) != m.resolves(s.name) {
			return fmt.Errorf("%s resolves: want %t", s.name, m.resolves(s.name))
		}
		if m.audits && s.name != "" && !m.resolves(s.name) {
			continue // audit opens each address, and mknet knows only those that the workload has looked up
		}
		for _, port := range []string{"80", "81"} {
			targets = append(targets, s.address+":"+port)
			isOpen = append(isOpen, m.connects(s, port))
		}
	}
	for i, err := range netlab.ProbeAllTCP(u.Namespace, netip.Addr{}, targets...) {
		if (err == nil) != isOpen[i] {
			return fmt.Errorf("%s: want open: %t, got %s", targets[i], isOpen[i], fmt.Sprint(err))
		}
	}
	if u.second == nil {
		return nil
	}
	netlab.Veth(t, netlab.End{Link: "second", Addr: "192.0.2.1/24"},
		netlab.End{NS: u.Namespace, Link: "net1", Addr: "192.0.2.2/24"})
	defer netlab.Run(t, "ip", "link", "delete", "second")
	netlab.Eventually(t, node.Patience, func() error { // a new link drops packets until the kernel has seen its carrier
		_, err := netlab.Try("sh", "-ec", `ip link show second | grep 'state UP'
			ip -n $0 link show net1 | grep 'state UP'`, u.Name)
		return err
	})
	if err := netlab.ProbeTCP(u.Namespace, netip.Addr{}, secondServer); (err == nil) != u.second(m) {
		return fmt.Errorf("a second network: want open: %t, got %s", u.second(m), fmt.Sprint(err))
	}
	return nil
}

func (u listUser) resolves(t *testing.T, name string) bool {
	conn := (&node.Workload{Namespace: u.Namespace}).Dial(t, "udp", node.DNSServer)
	defer conn.Close()
	netlab.Must(t, conn.SetDeadline(time.Now().Add(node.Patience)))
	replies, err := netlab.AskDNS(conn, netlab.DNSQuery(name, dns.TypeA))
	return err == nil && replies[0].RCode == dns.RCodeSuccess
}

func serveModelSites(t *testing.T, n *node.Node) {
	n.Internet.Run(t, "sh", "-ec", "ip link set lo up; ip route add local 203.0.113.0/24 dev lo")
	netlab.ServeDNS(t, n.Internet, node.DNSServer, netlab.DNSZone(60, func(name string) []string {
		return []string{modelSites[slices.IndexFunc(modelSites, func(s site) bool { return s.name == name })].address}
	}))
	netlab.ServeTCP(t, n.Internet, ":80")
	netlab.ServeTCP(t, n.Internet, ":81")
	netlab.ServeTCP(t, nil, ":82")
	sites.UseDNS(t)
	n.StartNames(t)
}

// startListUsers starts all workloads but the pod, each in the way of the manual.
func startListUsers(t *testing.T, n *node.Node) []*listUser {
	dir := t.TempDir()
	netlab.Must(t, os.Chmod(dir, 0o777))
	flags := []string{"--config", n.Config, "--allow", firstEntry, "--deny", firstDenial}
	command := startJob(t, n, dir, "command",
		slices.Concat([]string{"run", "--name", "command"}, flags, []string{"--", "sleep", "3600"}))
	child := startJob(t, n, dir, "child", slices.Concat([]string{"child", "run", "child"}, flags,
		[]string{"--agent", "unix://" + dir + "/agent.sock"},
		[]string{"--", "../../../../tests/node/child/testdata/vmm.sh", "{cmdline}"}))
	node.RelayPump(t, child, endpoint.Find(n.List(t), "child")[0])
	cniPod := startReusedUser(t, n, "veth", "box")
	cniPod.second = whileAuditing
	never := func(listModel) bool { return false }
	return []*listUser{
		{Namespace: command, kind: "command", name: "command", words: []string{"command"}},
		{Namespace: child, kind: "child", name: "child", words: []string{"child"}},
		startReusedUser(t, n, "tap", "vm"),
		cniPod,
		{Namespace: startContainer(t, 1), kind: "container", name: "e1", words: []string{"e1"}, second: never},
		{
			Namespace: startContainer(t, 2),
			kind:      "container by its network",
			name:      "e2",
			words:     []string{"--network", "docker-n2"},
			second:    never,
		},
	}
}

// startReusedUser starts a workload of a runtime that uses its ID again.
func startReusedUser(t *testing.T, n *node.Node, mode, name string) *listUser {
	boot := func() *node.Workload {
		return n.BootWorkload(t, mode, name, node.Keys{"list": node.Keys{"entries": []string{firstEntry, "!" + firstDenial}}})
	}
	w := boot()
	u := &listUser{Namespace: w.Namespace, kind: "workload of the mode " + mode, name: name, words: []string{name}}
	u.writers = newTwoWriters()
	u.put = func(entries []string) {
		_, err := n.Client(t).SetRuntimePart(t.Context(), w.Endpoint.Generation, api.RuntimePart{Entries: entries})
		netlab.Must(t, err)
	}
	u.reuse = func() {
		w.Stop()
		netlab.Must(t, n.Del(t, w.Endpoint))
		w = boot()
		u.Namespace = w.Namespace
	}
	return u
}

// startJob returns the namespace of the job's programs.
func startJob(t *testing.T, n *node.Node, dir, name string, args []string) *netlab.Namespace {
	cmd := exec.Command(n.Daemon, args...)
	cmd.Env = append(os.Environ(), "VM="+dir, "AGENT="+n.Agent)
	log := dir + "/" + name + ".log"
	job, err := process.Start(log, cmd)
	netlab.Must(t, err)
	t.Cleanup(func() { _ = job.Stop() }) // its status is that of the signal
	program := map[string]string{"command": "sleep", "child": "mk-agent"}[name]
	var pid int
	netlab.Await(t, job, node.Patience, func() error {
		said, _ := os.ReadFile(log)
		pid = descendant(t, job.Process.Pid, program)
		if pid == 0 || (name == "child" && !strings.Contains(string(said), "is online")) {
			return fmt.Errorf("the %s does not run: %s", name, said)
		}
		return nil
	})
	ns := &netlab.Namespace{Name: name}
	netlab.Run(t, "ip", "netns", "attach", name, fmt.Sprint(pid))
	t.Cleanup(func() { netlab.Run(t, "ip", "netns", "delete", name) })
	return ns
}

// descendant returns the process with this name below another one, or 0.
func descendant(t *testing.T, parent int, name string) int {
	all, err := procfs.AllProcs()
	netlab.Must(t, err)
	for _, p := range all {
		stat, err := p.Stat()
		if err != nil || stat.PPID != parent {
			continue
		}
		if stat.Comm == name {
			return p.PID
		}
		if found := descendant(t, p.PID, name); found != 0 {
			return found
		}
	}
	return 0
}

func startContainer(t *testing.T, number int) *netlab.Namespace {
	options, err := json.Marshal(map[string]string{"allow": firstEntry, "deny": firstDenial})
	netlab.Must(t, err)
	node.CallDriver(t, "CreateNetwork", fmt.Sprintf(`"NetworkID": "n%d", "Options": {"com.docker.network.generic": %s},
		"IPv4Data": [{"Pool": "172.25.%[1]d.0/24", "Gateway": "172.25.%[1]d.1/24"}]`, number, options))
	member := fmt.Sprintf(`"NetworkID": "n%d", "EndpointID": "e%[1]d", "Interface": {"Address": "172.25.%[1]d.2/24"}`, number)
	box := netlab.New(t)
	node.CallDriver(t, "CreateEndpoint", member)
	t.Cleanup(func() { node.CallDriver(t, "DeleteEndpoint", member) })
	node.JoinDriver(t, box, member)
	box.Run(t, "ip", "route", "replace", "default", "via", fmt.Sprintf("172.25.%d.1", number))
	return box
}
