package main

import (
	"slices"

	"mknet/tests/bench/side"
)

// pumpRow is one kind of traffic.
type pumpRow struct {
	name   string // for -parts
	title  string
	load   side.Load
	uplink uplink

	tail    bool // it has a 99th percentile
	windows int  // its length, if that is more than one window
}

// pumpStage is a set of links that are up together, and their rows.
type pumpStage struct {
	subject string // heads the first column of its tables
	inGuest bool   // all clients run in one virtual machine
	links   []link
	rows    []pumpRow
	// ratios are the links that a table compares. It also compares each build of a link with the older one.
	ratios [][2]string
}

const sealedLink, messagesLink = "sealed", "messages"

// These links are like the first of their stage. So their ratio to it shows the noise of a run.
const twinLink, childTwin = "twin", "child-twin"

var namespaceStage = pumpStage{
	subject: "a namespace as the child",
	links: slices.Concat(
		link{name: mknet, title: "mknet", start: realChild()}.inEachBuild(),
		link{name: sealedLink, title: "mknet, sealed", start: realChild("--sealed")}.inEachBuild(),
		[]link{
			{name: twinLink, title: "mknet's twin", start: realChild()},
			{name: "pasta", title: "pasta", start: pasta, program: "pasta"},
			{name: "wireguard", title: "wireguard-go", start: wireguard, program: "wireguard"},
			{name: messagesLink, title: "mknet, as on Multikernel Linux", start: childOnMessages},
		}),
	rows:   pumpRows,
	ratios: [][2]string{{mknet, twinLink}, {mknet, "pasta"}, {sealedLink, "wireguard"}},
}

var guestStage = pumpStage{
	subject: "link of the guest",
	inGuest: true,
	links: slices.Concat(
		link{name: child, title: "mknet's child on vsock", start: childOnVsock()}.inEachBuild(),
		link{
			name:  "child-sealed",
			title: "mknet's child, sealed",
			start: childOnVsock("--sealed"),
			// Emulated AES is so slow that one direction's turn fills many slices of a single window.
			twoWayWindows: 12,
		}.inEachBuild(),
		link{name: tap, title: "a NIC on mknet's TAP", start: nicOnTAP}.inEachBuild(),
		[]link{
			{name: childTwin, title: "the child's twin", start: childOnVsock()},
			{name: "gvforwarder", title: "gvforwarder", start: gvforwarderOnVsock, program: "vm"},
			{name: "routed", title: "a routed TAP without mknet", start: nicOnRoutedTAP},
			{name: "passt", title: "passt", start: nicOnPasst, program: "passt"},
			{name: "vhost-user", title: "passt with vhost-user", start: nicOnVhostUser, program: "passt"},
			{name: "gvproxy", title: "gvproxy", start: nicOnGvproxy, program: "gvproxy"},
			{name: "relay", title: "a bare relay on vsock", start: relayOnVsock},
			{name: "stream", title: "a plain vsock stream", start: plainStream, plain: true},
		}),
	rows: []pumpRow{
		findRow("down"), findRow("up"), findRow("both"), findRow("down64"), findRow("paced64"),
		findRow("request"), findRow("wait-down"), findRow("wait-40"), findRow("wait-200"),
	},
	ratios: [][2]string{
		{child, childTwin},
		{child, "gvforwarder"},
		{tap, "routed"},
		{child, "passt"},
		{tap, "passt"},
		{tap, "vhost-user"},
		{child, "gvproxy"},
		{child, "relay"},
		{child, "stream"},
	},
}

var pumpRows = []pumpRow{
	{name: "down", title: "one download", load: downloads(1)},
	{name: "up", title: "one upload", load: uploads(1)},
	{name: "both", title: "both at once", load: side.Load{Flows: 2, Upload: true, BothWays: true}},
	{name: "down64", title: "64 downloads", load: downloads(64)},
	{name: "up64", title: "64 uploads", load: uploads(64)},
	{name: "paced", title: "one download of 100 Mbit/s", load: downloads(1), uplink: uplink{pacedMbits: 100}},
	{name: "paced64", title: "64 downloads of 50 Mbit/s", load: downloads(64), uplink: uplink{pacedMbits: 50}},
	{name: "seg1", title: "packets of one segment", load: downloads(1), uplink: uplink{segments: 1}},
	{name: "seg1-gro", title: "one segment, with GRO", load: downloads(1), uplink: uplink{segments: 1, gro: true}},
	{name: "udp-down", title: "UDP download", load: side.Load{Flows: 1, UDP: true}},
	{name: "udp-up", title: "UDP upload", load: side.Load{Flows: 1, UDP: true, Upload: true}},
	{name: "request", title: "a request on an idle link", load: side.Load{Requests: side.BackToBack}, tail: true},
	{name: "connect", title: "a connection with a request", load: side.Load{Requests: side.NewConnections}, tail: true},
	{name: "wait-down", title: "a request beside four downloads", load: sparse(downloads(4)), tail: true, windows: 2},
	{name: "wait-40", title: "a request of 40 bytes beside four downloads", load: smallRequests(40)},
	{name: "wait-200", title: "a request of 200 bytes beside four downloads", load: smallRequests(200)},
	{name: "wait-up", title: "a request beside four uploads", load: sparse(uploads(4)), tail: true, windows: 2},
	{name: "busy-down", title: "a once busy connection beside four downloads", load: onceBusy(downloads(4))},
	{name: "busy-up", title: "a once busy connection beside four uploads", load: onceBusy(uploads(4))},
}

func downloads(flows int) side.Load { return side.Load{Flows: flows} }
func uploads(flows int) side.Load   { return side.Load{Flows: flows, Upload: true} }

func sparse(beside side.Load) side.Load {
	beside.Requests = side.Sparse
	return beside
}

func smallRequests(bytes int) side.Load {
	load := sparse(downloads(4))
	load.RequestBytes = bytes
	return load
}

func onceBusy(beside side.Load) side.Load {
	beside.Requests = side.OnceBusy
	return beside
}

func findRow(name string) pumpRow {
	return pumpRows[slices.IndexFunc(pumpRows, func(row pumpRow) bool { return row.name == name })]
}

func findLink(name string) link {
	all := slices.Concat(namespaceStage.links, guestStage.links)
	return all[slices.IndexFunc(all, func(k link) bool { return k.name == name })]
}

// parts returns the values of -parts.
func (s pumpStage) parts() (names []string) {
	for _, row := range s.rows {
		names = append(names, row.name)
	}
	if s.inGuest {
		return names
	}
	return append(names, firstPacket)
}
