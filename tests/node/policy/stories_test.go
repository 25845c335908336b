package policy

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// TestNoEditOpensMore plays random edits, near misses and restarts on one pod. After each step, exactly the
// connections that a model allows must reach the real peer. MKNET_STORIES=200 plays more seeds, and MKNET_SEED=7 only
// that one.
func TestNoEditOpensMore(t *testing.T) {
	first, errSeed := strconv.Atoi(cmp.Or(os.Getenv("MKNET_SEED"), "0"))
	stories, errStories := strconv.Atoi(cmp.Or(os.Getenv("MKNET_STORIES"), "4"))
	netlab.Must(t, cmp.Or(errSeed, errStories))
	if os.Getenv("MKNET_SEED") != "" {
		stories = 1
	}
	n := node.New(t, node.PodPool)
	for _, port := range allPorts.numbers() {
		netlab.ServeTCP(t, n.Internet, netlab.At(netlab.InternetAddr, port))
	}
	netlab.Must(t, os.MkdirAll(n.Dir+"/policy.d", 0o755))
	for seed := first; seed < first+stories; seed++ {
		n.Run(t, fmt.Sprint(seed), func(t *testing.T) { play(t, n, seed) })
	}
}

const stepsOfAStory = 40

func play(t *testing.T, n *node.Node, seed int) {
	s := &story{t: t, n: n, dice: rand.New(rand.NewPCG(uint64(seed), 0)), keys: node.Keys{}}
	defer func() {
		if t.Failed() {
			t.Logf("repeat it with: MKNET_SEED=%d go test -run NoEditOpensMore ./tests/node/policy", seed)
		}
		n.Command("policy", "delete", "attachment/g", "sg/g")
		_ = os.Remove(n.Dir + "/policy.d/broken.yaml") // only a failed step leaves it
	}()
	if seed%2 == 1 {
		s.base = rules{exists: true, confines: true, egress: s.somePorts()}
		s.keys["list"] = node.Keys{"entries": s.base.egress.entries()}
	}
	s.own = s.base
	s.start()
	steps := []func(){
		s.allow, s.revoke, s.deny, s.endDenial, s.setList, s.setPolicy, s.setIngress, s.setOpen, s.remove, s.copyBack,
		s.applyGroup, s.dropGroupsEgress, s.deleteGroup, s.nearMiss, s.nearMiss, s.breakFolder,
		s.restartPod, s.restartPod, s.restartDaemon,
	}
	for range stepsOfAStory {
		s.judge()
		steps[s.dice.IntN(len(steps))]()
	}
	s.judge()
}

// ports is a set of the ports 81 to 84. The internet and the pod listen on all of them.
type ports uint8

const allPorts ports = 0b1111

func (p ports) numbers() (all []int) {
	for bit := range 4 {
		if p&(1<<bit) != 0 {
			all = append(all, 81+bit)
		}
	}
	return all
}

func (p ports) entries() (all []string) {
	for _, port := range p.numbers() {
		all = append(all, netlab.At(netlab.InternetAddr, port))
	}
	return all
}

func (p ports) match() string {
	var items []string
	for _, port := range p.numbers() {
		items = append(items, fmt.Sprintf(`{"port": %d}`, port))
	}
	return `"protocol": "tcp", "ports": [` + strings.Join(items, ", ") + "]"
}

const internet = `[{"cidr": "` + netlab.InternetAddr + `/32"}]`

func (p ports) egress() string  { return `"egress": [{"to": ` + internet + ", " + p.match() + "}]" }
func (p ports) ingress() string { return `"ingress": [{` + p.match() + "}]" }

// rules are the model of an own policy or a group.
type rules struct {
	exists, confines bool
	egress, ingress  ports
}

type story struct {
	t    *testing.T
	n    *node.Node
	dice *rand.Rand
	keys node.Keys // of each ADD
	pod  *node.Workload

	base, own, group rules
	denied           ports
}

func (s *story) somePorts() ports { return ports(1 + s.dice.IntN(int(allPorts))) }
func (s *story) onePort() ports   { return 1 << s.dice.IntN(4) }

// judge compares the model with the connections that arrive.
func (s *story) judge() {
	out := allPorts
	if s.own.confines || s.group.confines {
		out = s.own.egress | s.group.egress
	}
	in := allPorts
	if s.own.exists || s.group.exists {
		in = s.own.ingress | s.group.ingress
	}
	s.probe(s.pod.Namespace, netlab.InternetAddr, out&^s.denied)
	s.probe(nil, s.pod.Addr(), in)
	if s.t.Failed() {
		s.t.Fatalf("the model has %+v, the group %+v, and the denials %v", s.own, s.group, s.denied.numbers())
	}
}

func (s *story) probe(from *netlab.Namespace, host string, open ports) {
	for _, port := range open.numbers() {
		netlab.MustConnect(s.t, from, netlab.At(host, port))
	}
	for _, port := range (allPorts &^ open).numbers() {
		netlab.MustNotConnect(s.t, from, netlab.At(host, port))
	}
}

// command runs mknetd, and returns its standard output.
func (s *story) command(input string, args ...string) (string, error) {
	cmd := exec.Command(s.n.Daemon, append(args, "--config", s.n.Config)...)
	cmd.Stdin = strings.NewReader(input)
	var said strings.Builder
	cmd.Stderr = &said
	out, err := cmd.Output()
	s.t.Logf("%s %s: %v", strings.Join(args, " "), input, err)
	if err != nil {
		err = fmt.Errorf("%w: %s", err, &said)
	}
	return string(out), err
}

// expect ends the story unless a change has worked exactly if the model says so. It returns works.
func (s *story) expect(works bool, err error) bool {
	s.t.Helper()
	if works != (err == nil) {
		s.t.Fatalf("got %v, want success: %t", err, works)
	}
	return works
}

func (s *story) policy(input string, args ...string) error {
	_, err := s.command(input, append([]string{"policy"}, args...)...)
	return err
}

// set takes one of the three ways to replace an own policy.
func (s *story) set(keys string) (err error) {
	text := "{" + keys + "}"
	c := s.n.Client(s.t)
	switch s.dice.IntN(3) {
	case 0:
		return s.policy(text, "set", "box", "-f", "-")
	case 1:
		_, err = c.SetEndpointPolicy(s.t.Context(), s.pod.Endpoint.Generation, endpoint.Policy(text))
	default:
		req := api.ListRequest{Action: api.ListSet, Policy: endpoint.Policy(text)}
		_, err = c.ChangeEndpointList(s.t.Context(), s.pod.Endpoint.Generation, req)
	}
	s.t.Logf("API: set %s: %v", text, err)
	return err
}

func (s *story) apply(keys string) error {
	attachment := node.Document("Attachment", "g", "{securityGroupRefs: [{name: g}], endpoints: [{name: box}]}")
	return s.policy(node.Document("SecurityGroup", "g", "{"+keys+"}")+attachment, "apply", "-f", "-")
}

func (s *story) allow() {
	p := s.onePort()
	s.expect(true, s.policy("", "allow", "box", p.entries()[0]))
	s.own = rules{true, true, s.own.egress | p, s.own.ingress}
}

func (s *story) revoke() {
	p := s.onePort()
	if s.expect(s.own.egress&^s.group.egress&p != 0, s.policy("", "revoke", "box", p.entries()[0])) {
		s.own.egress &^= p
	}
}

func (s *story) deny() {
	p := s.onePort()
	s.expect(true, s.policy("", "deny", "box", p.entries()[0]))
	s.denied |= p
}

func (s *story) endDenial() {
	p := s.onePort()
	if s.expect(s.denied&p != 0, s.policy("", "revoke", "box", "--deny", p.entries()[0])) {
		s.denied &^= p
	}
}

func (s *story) setList() {
	p := s.somePorts()
	s.expect(true, s.policy(strings.Join(p.entries(), " "), "set", "box", "-f", "-"))
	s.own = rules{true, true, p, s.own.ingress}
}

func (s *story) setPolicy() {
	s.own = rules{true, true, s.somePorts(), s.somePorts()}
	s.expect(true, s.set(s.own.egress.egress()+", "+s.own.ingress.ingress()))
}

func (s *story) setIngress() {
	p := s.somePorts()
	if s.expect(!s.own.confines, s.set(p.ingress())) {
		s.own = rules{exists: true, ingress: p}
	}
}

func (s *story) setOpen() {
	s.expect(true, s.set(`"egressDefault": "allow"`))
	s.own = rules{exists: true}
}

func (s *story) remove() {
	s.expect(true, s.policy("", "remove", "box"))
	s.own = s.base
	s.denied = 0
}

// copyBack gives mknetd its own output, which must change nothing.
func (s *story) copyBack() {
	form := []string{"yaml", "json", "list"}[s.dice.IntN(3)]
	shown, err := s.command("", "policy", "show", "box", "-o", form)
	if s.expect(s.own.exists || s.denied != 0, err) {
		s.expect(true, s.policy(shown, "set", "box", "-f", "-"))
	}
	if s.group.exists {
		shown, err = s.command("", "policy", "get", "-o", "yaml")
		s.expect(true, cmp.Or(err, s.policy(shown, "apply", "-f", "-")))
	}
}

func (s *story) applyGroup() {
	s.group = rules{true, true, s.somePorts(), s.somePorts()}
	s.expect(true, s.apply(s.group.egress.egress()+", "+s.group.ingress.ingress()))
}

func (s *story) dropGroupsEgress() {
	p := s.somePorts()
	if s.expect(!s.group.confines, s.apply(p.ingress())) {
		s.group = rules{exists: true, ingress: p}
	}
}

func (s *story) deleteGroup() {
	s.expect(true, s.policy("", "delete", "attachment/g", "sg/g"))
	s.group = rules{}
}

// slip returns the keys of a policy that has lost a part.
func (s *story) slip() string {
	match := s.somePorts().match()
	slips := []string{
		`"egress": []`,
		`"egress": null`,
		`"egress": [{}]`,
		`"egress": [{"to": [], ` + match + `}]`,
		`"egress": [{"to": null, ` + match + `}]`,
		`"egress": [{"to": ` + internet + `}, {` + match + `}]`,
		`"egress": [{"to": ` + internet + `, "protocol": "tcp", "ports": []}]`,
		`"egress": [{"to": ` + internet + `, ` + match + `}, {"protocol": "tcp"}]`,
		`"egressDefault": "reject", "ingress": [{"from": [], ` + match + `}]`,
		`"egressDefault": "reject", "ingress": [{` + match + `}, {"from": ` + internet + `}]`,
		`"egresDefault": "reject"`,
	}
	return slips[s.dice.IntN(len(slips))]
}

func (s *story) nearMiss() {
	slip := s.slip()
	text := json.RawMessage("{" + slip + "}")
	switch s.dice.IntN(5) {
	case 0:
		s.expect(false, s.set(slip))
	case 1:
		s.expect(false, s.apply(slip))
	case 2:
		s.expect(false, s.tryAdd(node.Keys{"policy": text}))
	case 3:
		s.expect(false, s.tryAdd(node.Keys{"runtimeConfig": node.Keys{"policy": text}}))
	default:
		_, err := s.n.Client(s.t).WidenEndpointPolicy(s.t.Context(), s.pod.Endpoint.Generation, endpoint.Policy(text))
		s.t.Logf("API: widen %s: %v", text, err)
		s.expect(false, err)
	}
}

func (s *story) tryAdd(keys node.Keys) error {
	err := addOther(s.t, s.n, keys)
	s.t.Logf("ADD %s: %v", keys, err)
	return err
}

func (s *story) breakFolder() {
	file := s.n.Dir + "/policy.d/broken.yaml"
	text := node.Document("SecurityGroup", "h", "{"+s.slip()+"}")
	s.t.Log("policy.d gets", text)
	netlab.Must(s.t, os.WriteFile(file, []byte(text), 0o600))
	if s.dice.IntN(4) == 0 {
		s.restartDaemon()
	}
	s.expect(false, s.tryAdd(node.Keys{}))
	_, err := s.command("", "ready")
	s.expect(false, err)
	s.judge()
	netlab.Must(s.t, os.Remove(file))
	s.restartPod()
}

func (s *story) start() {
	s.pod = s.n.BootWorkload(s.t, "veth", "box", s.keys)
	for _, port := range allPorts.numbers() {
		netlab.ServeTCP(s.t, s.pod.Namespace, netlab.At(s.pod.Addr(), port))
	}
}

func (s *story) restartPod() {
	s.t.Log("DEL and ADD")
	netlab.Must(s.t, s.n.Del(s.t, s.pod.Endpoint))
	if s.dice.IntN(5) == 0 {
		s.restartDaemon()
	}
	s.start()
	s.own = s.own.inherited(s.base)
}

// inherited returns the rules of the next pod with the same ID. They open only what both r and its ADD open.
func (r rules) inherited(base rules) rules {
	next := rules{exists: r.exists || base.exists, confines: r.confines || base.confines, egress: base.egress}
	if r.confines {
		next.egress &= r.egress
	}
	return next
}

func (s *story) restartDaemon() {
	s.t.Log("mknetd is killed")
	s.n.Kill(s.t)
	s.n.Start(s.t)
}
