package trace

import (
	"context"
	"net/netip"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/mknetd/internal/netns"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// Query sends a DNS query for a name's addresses from an endpoint, and leaves time for the
// reply. It does not read the reply, because a child kernel gets it.
func Query(ctx context.Context, ns *netns.Namespace, ep endpoint.Endpoint, server netip.Addr, text string) error {
	name, err := dns.NewName(text + ".")
	if err != nil {
		return err
	}
	query := dns.Message{Header: dns.Header{ID: echoID, RecursionDesired: true}, Questions: []dns.Question{{Name: name, Type: dns.TypeA, Class: dns.ClassINET}}}
	payload, err := query.Pack()
	if err != nil {
		return err
	}
	_, err = send(ctx, ns, &ep, Flow{From: ep.Address, To: server, Protocol: policy.UDP, Port: 53, payload: string(payload)})
	return err
}

// send sends the first packet of a flow, and waits for the reply. Without a sender the host
// sends it.
func send(ctx context.Context, ns *netns.Namespace, sender *endpoint.Endpoint, f Flow) (answer string, err error) {
	if sender == nil || sender.Mode.IsPod() {
		return probe(ctx, ns, f)
	}
	if err = probeOfChild(ns, *sender, f); err == nil {
		time.Sleep(probeWait)
	}
	return "", err
}
