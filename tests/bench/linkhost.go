package main

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/rpc"
	"net/rpc/jsonrpc"
	"os"
	"time"

	"github.com/prometheus/procfs"

	"mknet/tests/bench/report"
	"mknet/tests/bench/side"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
)

const linkCommand = "link-host" // the first argument of a linkHost's process

// The measures of a row. A round that has stalled has no other.
const (
	speedMeasure  = "speed"  // Gbit/s of payload
	timeMeasure   = "time"   // median of the requests, ms
	cpuMeasure    = "cpu"    // of the carriers: s/Gbit, or us for a request on an idle link
	packetMeasure = "packet" // mean bytes on the uplink, after GRO
	memoryMeasure = "memory" // sum of the carriers' largest resident sets so far, MiB
	stallMeasure  = "stall"  // 1
)

// linkRequest either starts a link, connects its client, or measures a row.
type linkRequest struct {
	Link, Bin, Older, Setting string
	Vsock                     vsockDevice // only in the guest
	Port                      int         // the same

	Connect bool

	Row    string
	Window time.Duration
}

type linkReply struct {
	Plug   plug // after the start
	Sample report.Sample
	Times  []float64 // of the requests, ms
}

var stalled = linkReply{Sample: report.Sample{stallMeasure: 1}}

// linkHost is a private host with one link. So all have the same path to a server, and no peer meets mknet's rules.
type linkHost struct {
	link   link
	lab    *lab
	server *side.Server
	uplink uplink

	client  *rpc.Client
	process *process.Process // of a client in a namespace
	serial  net.Listener     // QEMU connects it to a client in the guest
}

func serveLink() int {
	var h linkHost
	netlab.Work(func(r linkRequest) (linkReply, error) {
		switch {
		case r.Link != "":
			if err := h.start(r); err != nil {
				return linkReply{}, err
			}
			return linkReply{Plug: h.lab.plug}, nil
		case r.Connect:
			return linkReply{}, h.connect()
		}
		reply, err := h.measure(findRow(r.Row), r.Window)
		return reply, errors.Join(err, h.lab.check())
	})
	if err := h.close(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

func (h *linkHost) start(r linkRequest) error {
	h.link = findLink(r.Link)
	if err := h.prepare(r); err != nil {
		return err
	}
	if h.link.program != "" { // a proxy's own sockets get their congestion control from this route
		_, err := netlab.Try("ip", "route", "add", netlab.InternetAddr, "dev", netlab.UplinkName,
			"congctl", side.CongestionControl)
		if err != nil {
			return err
		}
	}
	if err := h.link.start(h.lab); err != nil {
		return err
	}
	serve := func() (err error) {
		h.server, err = side.Serve(h.lab.server)
		return err
	}
	if h.link.plain {
		return serve()
	}
	return internet.Enter(serve)
}

// prepare makes the uplink and the lab. The far end of the link is this host.
func (h *linkHost) prepare(r linkRequest) (err error) {
	if err := netlab.AddUplink(); err != nil {
		return err
	}
	if _, err := netlab.Try("sh", "-ec", `ip netns attach "$0" $$`, far); err != nil {
		return err
	}
	h.lab, err = newLab(h.link.build.of(options{bin: r.Bin, older: r.Older, setting: r.Setting}), near)
	if err != nil {
		return err
	}
	h.lab.tools = r.Bin
	if r.Port == 0 {
		return nil
	}
	h.lab.vsock = r.Vsock
	h.lab.port = r.Port
	h.lab.plug = plug{Name: r.Link, Server: netlab.InternetAddr, Client: h.lab.dir + "/client.sock"}
	h.serial, err = net.Listen("unix", h.lab.plug.Client)
	return err
}

// connect returns when a request has passed the link.
func (h *linkHost) connect() error {
	streams, err := h.clientStreams()
	if err != nil {
		return err
	}
	h.client = jsonrpc.NewClient(streams)
	return h.lab.wait(func() error {
		reply, err := h.measure(pumpRow{load: side.Load{Requests: side.BackToBack}}, time.Millisecond)
		if err == nil && len(reply.Times) == 0 {
			return errors.New("the server does not answer")
		}
		return err
	})
}

// clientStreams starts the client, unless the guest has done that.
func (h *linkHost) clientStreams() (_ io.ReadWriteCloser, err error) {
	if h.serial != nil {
		if err := h.lab.booted(); err != nil {
			return nil, err
		}
		return h.serial.Accept()
	}
	cmd := inside(near, self, side.Command, "client", "-to", netlab.InternetAddr)
	in, errIn := cmd.StdinPipe()
	out, errOut := cmd.StdoutPipe()
	if err := errors.Join(errIn, errOut); err != nil {
		return nil, err
	}
	h.process, err = process.Start(h.lab.dir+"/client.log", cmd)
	return side.Pipes{Reader: out, WriteCloser: in}, err
}

func (h *linkHost) close() error {
	if h.process != nil {
		_ = h.process.Stop() // its status is that of the signal
	}
	if h.lab == nil {
		return nil
	}
	return h.lab.close()
}

// call gives up a client that hangs. Its later calls fail at once.
func (h *linkHost) call(method string, request, reply any) error {
	const limit = 2 * time.Minute
	select {
	case call := <-h.client.Go("Client."+method, request, reply, nil).Done:
		return call.Error
	case <-time.After(limit):
		return errors.Join(fmt.Errorf("the client's %s has not returned in %s", method, limit), h.client.Close())
	}
}

func (h *linkHost) measure(row pumpRow, window time.Duration) (reply linkReply, err error) {
	if h.link.plain && row.uplink != (uplink{}) {
		return reply, nil
	}
	if row.uplink != h.uplink {
		if err := row.uplink.apply(); err != nil {
			return reply, err
		}
		h.server.Pace(row.uplink.pacedMbits)
		h.uplink = row.uplink
	}
	if row.load.BothWays {
		row.windows = h.link.twoWayWindows
	}
	window *= time.Duration(max(row.windows, 1))
	row.load.Timeout = time.Second + 2*window
	defer func() {
		err = errors.Join(err, h.call("Stop", struct{}{}, nil))
		h.server.Reset()
	}()
	if err := h.call("Start", row.load, nil); err != nil {
		return reply, err
	}
	if row.load.Flows > 0 {
		time.Sleep(window / 4) // to leave slow start, and fill the queues
	}
	reply, err = h.watch(row.load, window)
	if err != nil || reply.Sample[stallMeasure] > 0 {
		return reply, err
	}
	reply.Sample[memoryMeasure] = h.peakMiB()
	if row.uplink == (uplink{}) {
		return reply, nil
	}
	reply.Sample[packetMeasure], err = meanPacketBytes()
	if reply.Sample[packetMeasure] == 0 {
		return stalled, err
	}
	return reply, err
}

// watch measures one window of a load that is running.
func (h *linkHost) watch(load side.Load, window time.Duration) (linkReply, error) {
	begin := time.Now()
	before := h.cpuTime()
	uploaded := make(chan side.Transfer, 1)
	if load.Upload {
		go func() { uploaded <- h.server.Watch(window) }()
	}
	var outcome side.Outcome
	err := h.call("Measure", window, &outcome)
	cpuSeconds := (h.cpuTime() - before).Seconds()
	cores := cpuSeconds / time.Since(begin).Seconds()
	transfer := outcome.Download
	if load.Upload {
		transfer = <-uploaded
	}
	if load.BothWays {
		transfer.Bytes += outcome.Download.Bytes * transfer.Seconds / outcome.Download.Seconds
		transfer.Stalled = transfer.Stalled || outcome.Download.Stalled
	}
	if err != nil {
		return stalled, err
	}
	return linkSample(load, outcome, transfer, cpuSeconds, cores), nil
}

// idleStallMillis is Linux's shortest timeout for a retransmission. On an idle link, one such wait takes much of the
// window, but changes neither the median nor the 99th percentile.
const idleStallMillis = 200

// linkSample keeps the times of a round that has stalled, because the percentile must include the worst rounds.
func linkSample(load side.Load, outcome side.Outcome, transfer side.Transfer, cpuSeconds, cores float64) linkReply {
	reply := linkReply{Sample: report.Sample{}}
	var longest float64
	for _, seconds := range outcome.Times {
		reply.Times = append(reply.Times, 1000*seconds)
		longest = max(longest, 1000*seconds)
	}
	if outcome.TimedOut || transfer.Stalled || (load.Flows == 0 && longest >= idleStallMillis) {
		reply.Sample[stallMeasure] = 1
		return reply
	}
	if len(reply.Times) > 0 {
		reply.Sample[timeMeasure] = report.Median(reply.Times)
		reply.Sample[cpuMeasure] = 1e6 * cpuSeconds / float64(len(reply.Times))
	}
	if load.Flows > 0 {
		speed := 8 * transfer.Bytes / transfer.Seconds / 1e9
		reply.Sample[speedMeasure] = speed
		reply.Sample[cpuMeasure] = cores / speed
	}
	return reply
}

func (h *linkHost) cpuTime() (sum time.Duration) {
	for _, p := range h.lab.carriers {
		sum += ownTime(p)
	}
	return sum
}

func (h *linkHost) peakMiB() (sum float64) {
	for _, carrier := range h.lab.carriers {
		if p, err := procfs.NewProc(carrier.Process.Pid); err == nil { // lab.check reports a carrier that has ended
			status, _ := p.NewStatus()
			sum += float64(status.VmHWM) / (1 << 20)
		}
	}
	return sum
}
