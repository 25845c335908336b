package main

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"

	"github.com/prometheus/procfs"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/bench/report"
	"mknet/tests/bench/side"
	"mknet/tests/lab/netlab"
)

//go:embed vm.sh
var vmScript string

const (
	vmSample = "vm-sample" // the first argument of the process in the guest
	vmMiB    = 32          // in each direction
)

var (
	vmServer = netlab.At(netlab.InternetAddr, 5555)
	vmRows   = []tableRow{
		{"eth0", "virtio-net on mknet's TAP"},
		{"eth1", "virtio-net on passt, MTU of 65,520"},
		{"mkn0", "mknet's child on vsock"},
	}
	vmMeasures = []report.Column{
		{Measure: "calls", Head: "system calls", Format: "%.0f", Unit: "1/MiB"},
		{Measure: "copies", Head: "copies", Format: "%.1f", Unit: "MiB/MiB"},
		{Measure: "interrupts", Head: "interrupts of devices", Format: "%.0f", Unit: "1/MiB"},
		{Measure: "packets", Head: "packets", Format: "%.0f", Unit: "1/MiB"},
	}
)

// benchVM counts the work of one emulated guest that has all three links.
func benchVM(o options) (figures report.Figures, err error) {
	var server net.Listener
	err = internet.Enter(func() (err error) {
		server, err = net.Listen("tcp4", vmServer)
		return err
	})
	if err != nil {
		return nil, err
	}
	defer server.Close()
	go serveGuest(server)
	host, err := startChildHost(o.bin)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, host.stop()) }()
	out, err := host.runGuest(o)
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, out)
	}
	rounds := report.Rounds{}
	for line := range strings.Lines(out) {
		var round map[string]report.Sample
		if json.Unmarshal([]byte(line), &round) == nil { // the console has other lines too
			rounds = append(rounds, round)
		}
	}
	if len(rounds) != o.rounds {
		return nil, fmt.Errorf("the guest has printed %d rounds: %s", len(rounds), out)
	}
	figures = tableFigures(rounds, vmRows, vmMeasures)
	fmt.Printf("\nCounts in one emulated guest with Linux %s; medians of %d rounds.\n\n", o.kernel, o.rounds)
	fmt.Print(markdownTable("link", vmRows, vmMeasures, figures))
	return figures, nil
}

// runGuest makes the guest's two endpoints, and returns the output of vm.sh.
func (h *childHost) runGuest(o options) (output string, err error) {
	request := api.CreateRequest{Mode: "tap", NetnsPath: "/run/netns/vm", MTUBytes: side.MTUBytes, List: listOfInternet}
	request.Attachment = endpoint.Attachment{Network: "vms", ContainerID: "vm", IfName: "eth0"}
	if err := netlab.MakeNamespace("vm"); err != nil {
		return "", err
	}
	tap, err := h.client.CreateEndpoint(context.Background(), request, nil)
	if err != nil {
		return "", err
	}
	c, err := h.provision("child")
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, h.release(c)) }()
	if err := h.startShim(c, "--agent", "hvsock://"+h.dir+"/agent:1023"); err != nil {
		return "", err
	}
	cmd := exec.Command("unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-ec", vmScript)
	cmd.Env = append(os.Environ(), "PATH="+o.bin+":"+os.Getenv("PATH"), "DIR="+h.dir, "KERNEL="+o.kernel, "BENCH="+self,
		"SERVER="+netlab.InternetAddr, fmt.Sprint("ROUNDS=", o.rounds),
		fmt.Sprint("ADDRESS=", tap.Address), fmt.Sprint("GATEWAY=", tap.Gateway), fmt.Sprint("MAC=", tap.Guest.MAC))
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func serveGuest(l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		_ = errors.Join(move(conn.Read), move(conn.Write), conn.Close()) // the guest reports a short stream
	}
}

// move reads or writes vmMiB.
func move(call func([]byte) (int, error)) error {
	buffer := make([]byte, 128<<10)
	for left := vmMiB << 20; left > 0; {
		n, err := call(buffer[:min(left, len(buffer))])
		if err != nil {
			return err
		}
		left -= n
	}
	return nil
}

// printVMSample runs in the guest, and prints one round. Its arguments are LINK=GATEWAY.
func printVMSample(args []string) error {
	round := map[string]report.Sample{}
	for _, arg := range args {
		link, gateway, _ := strings.Cut(arg, "=")
		route := []string{"route", "replace", netlab.InternetAddr, "dev", link}
		if gateway != "" {
			route = append(route, "via", gateway)
		}
		_, err := netlab.Try("ip", route...)
		if err == nil {
			round[link], err = countInGuest(link)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", link, err)
		}
	}
	return json.NewEncoder(os.Stdout).Encode(round)
}

func countInGuest(link string) (report.Sample, error) {
	conn, err := net.DialTimeout("tcp4", vmServer, side.Patience)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	before, errBefore := linkEvents(link)
	counts, err := countCalls(func() error { return errors.Join(move(conn.Write), move(conn.Read)) })
	after, errAfter := linkEvents(link)
	const mib = 2 * vmMiB
	s := report.Sample{"calls": counts.calls / mib, "copies": counts.bytes / (1 << 20) / mib}
	for name := range after {
		s[name] = (after[name] - before[name]) / mib
	}
	return s, errors.Join(errBefore, err, errAfter)
}

// linkEvents returns the link's packets, and the interrupts of all devices.
func linkEvents(link string) (report.Sample, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil, err
	}
	stat, errStat := proc.Stat()
	devices, errDevices := proc.NetDev()
	s := report.Sample{"packets": float64(devices[link].RxPackets + devices[link].TxPackets)}
	for _, count := range stat.IRQ { // it leaves out the CPU's own timer
		s["interrupts"] += float64(count)
	}
	return s, errors.Join(errStat, errDevices)
}
