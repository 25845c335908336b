package main

import (
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"github.com/vishvananda/netlink"

	"mknet/tests/bench/report"
	"mknet/tests/bench/side"
	"mknet/tests/lab/netlab"
)

// wayOut names the traffic from a pod through NAT to a server behind the uplink, also for -only.
const wayOut = "way-out"

// The pods of these kinds have an allow list. The twin's is the same, so it shows the noise. The last also has a
// domain name in it.
const listed, listedTwin, named = "mknet-list", "mknet-twin", "mknet-name"

var wayOutKinds = []tableRow{
	{mknet, "no list"}, {listed, "a list"}, {listedTwin, "its twin"}, {named, "a list with a name"},
}

// confinedPodList allows the server, the other pods, and more entries.
func confinedPodList(more ...string) []map[string]any {
	entries := append(more, netlab.InternetAddr+":*", subnet+":*")
	return []map[string]any{{"type": "mk-cni", "mode": "veth", "ipMasq": true, "list": map[string]any{"entries": entries}}}
}

// Each measure is the CPU time of client and server. That includes the host's forwarding and NAT, because the kernel
// does both inside their system calls.
const (
	requestCPU    = "request-cpu"    // of a request and its reply on an open connection
	connectionCPU = "connection-cpu" // of a connection with one such request
	uploadCPU     = "upload-cpu"
	downloadCPU   = "download-cpu"
	betweenCPU    = "between-cpu" // of a request to another pod of the host
	hostCPU       = "host-cpu"    // of a request of the host's own socket, which no endpoint has a part in
)

var wayOutColumns = []report.Column{
	{Measure: requestCPU, Head: "a request", Unit: "us"},
	{Measure: connectionCPU, Head: "a connection with a request", Unit: "us"},
	{Measure: uploadCPU, Head: "an upload", Unit: "s/Gbit"},
	{Measure: downloadCPU, Head: "a download", Unit: "s/Gbit"},
	{Measure: betweenCPU, Head: "a request between two pods", Unit: "us"},
	{Measure: hostCPU, Head: "a request of the host's own socket", Unit: "us"},
}

// wayOutTurns is how often each kind has its turn in a round. The machine's speed changes less between short turns.
const wayOutTurns = 4

// benchWayOut compares the CPU time of a pod's way out with that of ptp with ipMasq. It does the same for two pods,
// and for the host's own sockets.
func benchWayOut(o options) (report.Figures, error) {
	var kinds, titles, heads []string
	for _, b := range builds {
		for _, k := range wayOutKinds {
			if o.has(b) && (k.variant != listedTwin || b == thisBuild) {
				kinds = append(kinds, k.variant+string(b))
				titles = append(titles, b.title(k.title, o))
			}
		}
	}
	rounds, err := measureWayOut(o, append([]string{ptp}, kinds...))
	if err != nil {
		return nil, err
	}
	var figures report.Figures
	fmt.Printf("\n%s; %d rounds with windows of %s. CPU time of ptp:\n", machine(), o.rounds, o.window)
	for _, c := range wayOutColumns {
		fmt.Printf("  %s: %s %s\n", c.Head, withRange(rounds, &figures, ptp+"."+c.Measure, c.Unit), c.Unit)
		heads = append(heads, c.Head)
	}
	fmt.Print("\n", gridTable("CPU time, relative to ptp", heads, titles, func(kind, column int) string {
		return withRange(rounds, &figures, kinds[kind]+"."+wayOutColumns[column].Measure+"/"+ptp, "x")
	}))
	for i := range figures {
		figures[i].Name = wayOut + "." + figures[i].Name
	}
	return figures, nil
}

// measureWayOut takes one measure after the other, so that the turns that it compares are close in time. A round has
// the means of its turns.
func measureWayOut(o options, kinds []string) (report.Rounds, error) {
	nodes, err := o.startNodes(kinds, 1)
	if err != nil {
		return nil, err
	}
	defer nodes.close()
	rounds := make(report.Rounds, o.rounds)
	for i := range rounds {
		rounds[i] = map[string]report.Sample{}
		for _, kind := range kinds {
			rounds[i][kind] = report.Sample{}
		}
	}
	o.rounds *= wayOutTurns
	o.window /= wayOutTurns
	for _, c := range wayOutColumns {
		turns, err := nodes.measure(o, c.Measure)
		if err != nil {
			return nil, err
		}
		for i, turn := range turns {
			for kind, s := range turn {
				rounds[i/wayOutTurns][kind][c.Measure] += s[c.Measure] / wayOutTurns
			}
		}
	}
	return rounds, nil
}

// costOut returns a measure of the way out. The server behind the uplink has no route to the pod.
func costOut(measure string) func(*node, time.Duration, report.Sample) error {
	return func(_ *node, window time.Duration, s report.Sample) (err error) {
		load := strings.TrimSuffix(measure, "-cpu")
		s[measure], err = costOf(inPod(0, costLine(load, internet.Name, netlab.InternetAddr, window)))
		return err
	}
}

// costBetweenPods adds the server's pod at its first call. That pod has no list, because a list closes its ports.
func (n *node) costBetweenPods(window time.Duration, s report.Sample) (err error) {
	if n.daemon != nil {
		n.list = podList
	}
	if err := n.fill(2, time.Time{}, report.Sample{}); err != nil {
		return err
	}
	s[betweenCPU], err = costOf(inPod(0, costLine("request", "p1", n.pods[1], window)))
	return err
}

func (*node) costOfHost(window time.Duration, s report.Sample) (err error) {
	line := strings.Fields(costLine("request", internet.Name, netlab.InternetAddr, window))
	s[hostCPU], err = costOf(exec.Command("taskset", append([]string{"-c", "0", self, side.Command}, line...)...))
	return err
}

func costLine(load, serverNamespace, address string, window time.Duration) string {
	return fmt.Sprintf("cost -as %s -server %s -to %s -for %s", load, serverNamespace, address, window)
}

// costOf runs a client with its server, and returns us for each request, or else s/Gbit.
func costOf(client *exec.Cmd) (float64, error) {
	r, err := side.Run(client)
	// All nodes share the kernel's conntrack table, so finished connections would slow the later turns.
	if err := errors.Join(err, netlink.ConntrackTableFlush(netlink.ConntrackTable)); err != nil {
		return 0, err
	}
	if r.Count > 0 {
		return 1e6 * r.CPUSeconds / float64(r.Count), nil
	}
	return 1e9 * r.CPUSeconds / r.Bits, nil
}
