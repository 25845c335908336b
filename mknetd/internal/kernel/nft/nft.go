// Package nft makes and reads nf_tables tables without the nft program.
package nft

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
	"mknet/spec/endpoint"
)

// AnswerTime limits the wait for the kernel, which may be busy with another change.
const AnswerTime = 20 * time.Second

// elementsEach is how many elements of a set fit into a message.
const elementsEach = 1000

// setName is the name of a table's set.
const setName = "addresses"

// Hooks of a chain (linux/netfilter.h).
const (
	Prerouting uint32 = iota
	Input
	Forward
	Output
	Postrouting
)

// Owned is a flag: the kernel removes the table when you close the socket of Make.
const Owned uint32 = 2

// Table is a table of family ip or ip6.
type Table struct {
	Family endpoint.Family // zero: IPv4
	Name   string
	Flags  uint32
	Set    []netip.Addr // for InSet; nil: no set
	Chains []Chain

	Prefixes   []netip.Prefix // for InPrefixes; an Imprint lacks them
	UDPSeconds uint32         // for SetUDPTimeout; 0: no rule uses it
	TCP        *TCPTimeouts   // for its method Set; nil: no rule uses it
}

// Chain is a base chain of type filter, unless a field says otherwise.
type Chain struct {
	Name     string
	Hook     uint32
	Priority int32
	Rules    [][]Expression
	NAT      bool // of type nat
	Regular  bool // no base chain: it has no hook, and rules of later chains go to it
}

// dial returns a connection and its socket. Close the socket.
func dial() (*nftables.Conn, *netlink.Conn, error) { return dialUntil(time.Now().Add(AnswerTime)) }

// dialUntil opens a connection with a write deadline. Reads need none, because the kernel replies during the write.
// An expired read deadline would make google/nftables v0.4.0 retry for ever (receiveSeq).
func dialUntil(deadline time.Time) (c *nftables.Conn, socket *netlink.Conn, err error) {
	c, err = nftables.New(nftables.AsLasting(), nftables.WithSockOptions(func(s *netlink.Conn) error {
		socket = s
		// A transaction is one datagram, and the kernel answers each of its messages before we can read one.
		return errors.Join(s.SetWriteBuffer(4<<20), s.SetReadBuffer(4<<20), s.SetWriteDeadline(deadline))
	}))
	return c, socket, err
}

// Make makes the table in one transaction. It replaces a table with the same name,
// unless the table is Owned. Close the socket.
func (t Table) Make() (*netlink.Conn, error) {
	c, socket, err := dial()
	if err != nil {
		return nil, fmt.Errorf("make table %s: %w", t.Name, err)
	}
	if t.Flags&Owned != 0 {
		err = t.own(socket)
	} else {
		err = t.empty(c)
	}
	if err == nil {
		err = t.fill(c)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("make table %s: %w", t.Name, err), socket.Close())
	}
	return socket, nil
}

// empty begins a transaction with a table that has no rules. Chains stay if they can: a
// packet may miss both a new chain and the one that it replaces.
func (t Table) empty(c *nftables.Conn) error {
	chains, err := c.ListChainsOfTableFamily(t.table().Family)
	if err != nil {
		return err
	}
	table := c.AddTable(t.table())
	c.FlushTable(table)
	for _, have := range chains {
		same := func(want Chain) bool {
			if want.Regular {
				return want.Name == have.Name && have.Hooknum == nil
			}
			return want.Name == have.Name && have.Hooknum != nil && have.Priority != nil &&
				want.Hook == uint32(*have.Hooknum) && want.Priority == int32(*have.Priority)
		}
		if have.Table.Name == t.Name && !slices.ContainsFunc(t.Chains, same) {
			c.DelChain(have)
		}
	}
	return nil
}

// fill adds set, chains and rules, and commits the transaction.
func (t Table) fill(c *nftables.Conn) error {
	table := t.table()
	if t.Set != nil {
		if err := t.addSet(c, setName, 1, t.Set); err != nil {
			return err
		}
	}
	if err := t.addPrefixes(c); err != nil {
		return err
	}
	if err := t.addSources(c); err != nil {
		return err
	}
	if t.UDPSeconds != 0 {
		c.AddObj(udpTimeout(table, t.UDPSeconds))
	}
	if t.TCP != nil {
		c.AddObj(t.TCP.object(table))
	}
	for _, want := range t.Chains {
		chain := &nftables.Chain{
			Table: table, Name: want.Name, Type: nftables.ChainTypeFilter, Policy: new(nftables.ChainPolicyAccept),
			Hooknum: new(nftables.ChainHook(want.Hook)), Priority: new(nftables.ChainPriority(want.Priority)),
		}
		if want.NAT {
			chain.Type = nftables.ChainTypeNAT
		}
		if want.Regular {
			chain = &nftables.Chain{Table: table, Name: want.Name}
		}
		c.AddChain(chain)
		for _, rule := range want.Rules {
			c.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: rule})
		}
	}
	return c.Flush()
}

// own makes the empty table for the socket. google/nftables v0.3.0 sends no flags of tables.
func (t Table) own(socket *netlink.Conn) error {
	req := request(t.Family, unix.NFT_MSG_NEWTABLE, unix.NLM_F_CREATE|unix.NLM_F_EXCL|unix.NLM_F_ACK,
		nlio.Text(unix.NFTA_TABLE_NAME, t.Name), nl.NewRtAttr(unix.NFTA_TABLE_FLAGS, nl.BEUint32Attr(t.Flags)))
	return commit(socket, req)
}

// commit sends requests as one transaction, and returns the first error. Only the last one must have NLM_F_ACK.
func commit(socket *netlink.Conn, requests ...*nl.NetlinkRequest) error {
	edge := func(kind netlink.HeaderType) netlink.Message {
		return netlink.Message{
			Header: netlink.Header{Type: kind, Flags: netlink.Request},
			Data:   []byte{unix.AF_UNSPEC, unix.NFNETLINK_V0, 0, unix.NFNL_SUBSYS_NFTABLES},
		}
	}
	batch := []netlink.Message{edge(unix.NFNL_MSG_BATCH_BEGIN)}
	for _, req := range requests {
		var m netlink.Message
		if err := m.UnmarshalBinary(req.Serialize()); err != nil {
			return err
		}
		batch = append(batch, m)
	}
	if _, err := socket.SendMessages(append(batch, edge(unix.NFNL_MSG_BATCH_END))); err != nil {
		return err
	}
	if err := socket.SetReadDeadline(time.Now().Add(AnswerTime)); err != nil {
		return err
	}
	_, err := socket.Receive()
	return errors.Join(err, socket.SetReadDeadline(time.Time{}))
}

// Remove removes the table and reports whether there was one.
func (t Table) Remove() (found bool, err error) {
	c, socket, err := dial()
	if err == nil {
		defer socket.Close()
		c.DelTable(t.table())
		err = c.Flush()
	}
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return false, fmt.Errorf("remove table %s: %w", t.Name, err)
	}
	return err == nil, nil
}
