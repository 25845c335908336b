package pump

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"mknet/internal/text/quote"
	"mknet/spec/endpoint"
)

// Limits of a LinkConfig.
const (
	MinKeepalive   = 100 * time.Millisecond
	MaxKeepalive   = 10 * time.Minute
	maxRefusedText = 256
	maxOffloads    = 0xff // TUN_F_* bits, also of later kernels
)

// Window is how much a receiver allows the sender to send at first.
type Window struct {
	Bytes    uint32 `json:"bytes"`
	Messages uint32 `json:"messages"`
}

// LinkConfig configures the agent's device and the session. The shim sends it in every
// session, encrypted. The agent changes only the differences.
type LinkConfig struct {
	Link    string       `json:"link"`    // "mkn0", "mkn1", ...
	Address netip.Prefix `json:"address"` // the child's address and prefix length
	Gateway netip.Addr   `json:"gateway"`
	// Address6 and Gateway6 are set for a dual-stack child, from VersionIPv6 on.
	Address6 netip.Prefix `json:"address6,omitzero"`
	Gateway6 netip.Addr   `json:"gateway6,omitzero"`
	MTUBytes int          `json:"mtu"`
	DNS      endpoint.DNS `json:"dns,omitzero"`

	VnetHdr  bool     `json:"vnetHdr"`  // the shim's TUN has virtio-net headers
	Offloads Offloads `json:"offloads"` // TUN_F_* bits that the shim's kernel supports
	Lanes    int      `json:"lanes"`    // always 1
	Windows  []Window `json:"windows"`  // one: the credit from the shim

	Keepalive Milliseconds `json:"keepaliveMs"` // a peer that is silent for this time is dead
	Sealed    bool         `json:"sealed"`      // encrypt data frames too
	// NextToken replaces the token after this session; nil keeps it.
	NextToken *Token `json:"nextToken,omitempty"`
}

// Ack is the agent's answer to a LinkConfig. If Refused is set, the agent could not
// configure the link, and all other fields are zero.
type Ack struct {
	VnetHdr  bool     `json:"vnetHdr"`
	Offloads Offloads `json:"offloads"`
	Lanes    int      `json:"lanes"` // always 1
	Windows  []Window `json:"windows"`
	Refused  string   `json:"refused,omitempty"` // at most 256 bytes of printable ASCII
	// NoIPv6 says why the agent could not set Address6. The link works with IPv4. The text has
	// the limits of Refused.
	NoIPv6 string `json:"noIPv6,omitempty"`
}

// Milliseconds is a duration that is encoded in whole milliseconds.
type Milliseconds time.Duration

// MarshalJSON writes the number of milliseconds.
func (m Milliseconds) MarshalJSON() ([]byte, error) {
	return json.Marshal(time.Duration(m).Milliseconds())
}

// UnmarshalJSON reads the number of milliseconds.
func (m *Milliseconds) UnmarshalJSON(b []byte) error {
	var n uint32
	if err := json.Unmarshal(b, &n); err != nil {
		return err
	}
	*m = Milliseconds(time.Duration(n) * time.Millisecond)
	return nil
}

// ErrMalformedConfig is returned for an invalid LinkConfig or Ack, when encoding and when
// decoding.
var ErrMalformedConfig = errors.New("malformed link configuration")

func badConfig(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrMalformedConfig, fmt.Sprintf(format, args...))
}

// Validate checks every field, and that the fields fit together.
func (c LinkConfig) Validate() error {
	if !strings.HasPrefix(c.Link, endpoint.ChildLink) {
		return badConfig("link %q: must begin with %q", clipText(c.Link), endpoint.ChildLink)
	}
	if n := c.Link[len(endpoint.ChildLink):]; n == "" || len(n) > 3 || strings.Trim(n, "0123456789") != "" || n != "0" && n[0] == '0' {
		return badConfig("link %q: must be %q and a number below 1000", clipText(c.Link), endpoint.ChildLink)
	}
	switch a := c.Address.Addr(); {
	case !c.Address.IsValid() || !a.Is4():
		return badConfig("address %q: must be an IPv4 prefix", c.Address)
	case c.Address.Bits() < 8 || c.Address.Bits() > 31:
		return badConfig("address %s: prefix length must be 8 to 31", c.Address)
	case !a.IsGlobalUnicast():
		return badConfig("address %s: must be unicast", c.Address)
	case !c.Gateway.Is4() || !c.Gateway.IsGlobalUnicast() || !c.Address.Contains(c.Gateway) || c.Gateway == a:
		return badConfig("gateway %q: must be another unicast address in %s", c.Gateway, c.Address.Masked())
	case c.MTUBytes < endpoint.MinMTU || c.MTUBytes > endpoint.MaxMTU:
		return badConfig("mtu %d: must be from %d to %d bytes", c.MTUBytes, endpoint.MinMTU, endpoint.MaxMTU)
	case c.Offloads > maxOffloads || !c.VnetHdr && c.Offloads != 0:
		return badConfig("offloads %#x with vnetHdr %t", c.Offloads, c.VnetHdr)
	case time.Duration(c.Keepalive) < MinKeepalive || time.Duration(c.Keepalive) > MaxKeepalive:
		return badConfig("keepalive %s: must be from %s to %s", time.Duration(c.Keepalive), MinKeepalive, MaxKeepalive)
	case time.Duration(c.Keepalive)%time.Millisecond != 0:
		return badConfig("keepalive %s: must be whole milliseconds", time.Duration(c.Keepalive))
	}
	if err := c.validate6(); err != nil {
		return err
	}
	if c.NextToken != nil && *c.NextToken == (Token{}) {
		return badConfig("next token is all zero")
	}
	if err := checkWindows(c.Lanes, c.Windows); err != nil {
		return err
	}
	if err := c.DNS.Validate(); err != nil {
		return badConfig("%v", err)
	}
	return nil
}

func (c LinkConfig) validate6() error {
	switch a := c.Address6.Addr(); {
	case c.Address6 == netip.Prefix{} && !c.Gateway6.IsValid():
	case !c.Address6.IsSingleIP() || !a.Is6() || a.Is4In6() || !a.IsGlobalUnicast():
		return badConfig("address6 %q: must be an IPv6 unicast address with /128", c.Address6)
	case !c.Gateway6.Is6() || c.Gateway6.Is4In6() || !c.Gateway6.IsLinkLocalUnicast() || c.Gateway6.Zone() != "":
		return badConfig("gateway6 %q: must be a link-local IPv6 address without a zone", clipText(c.Gateway6.String()))
	case c.MTUBytes < endpoint.MinMTU6:
		return badConfig("mtu %d: IPv6 needs at least %d bytes", c.MTUBytes, endpoint.MinMTU6)
	}
	return nil
}

func checkWindows(lanes int, windows []Window) error {
	if lanes != 1 || len(windows) != 1 {
		return badConfig("%d lanes and %d windows, must be one of each", lanes, len(windows))
	}
	if err := windows[0].Validate(); err != nil {
		return badConfig("%v", err)
	}
	return nil
}

func (a Ack) Validate() error {
	if a.Refused != "" {
		if a.VnetHdr || a.Offloads != 0 || a.Lanes != 0 || a.Windows != nil || a.NoIPv6 != "" {
			return badConfig("refusal with values")
		}
		if Printable(a.Refused) != a.Refused {
			return badConfig("refusal text is not printable or longer than %d bytes", maxRefusedText)
		}
		return nil
	}
	if Printable(a.NoIPv6) != a.NoIPv6 {
		return badConfig("noIPv6 is not printable or longer than %d bytes", maxRefusedText)
	}
	if a.Offloads > maxOffloads || !a.VnetHdr && a.Offloads != 0 {
		return badConfig("offloads %#x with vnetHdr %t", a.Offloads, a.VnetHdr)
	}
	return checkWindows(a.Lanes, a.Windows)
}

// Printable makes a text valid for Ack.Refused: printable ASCII, at most 256 bytes.
func Printable(s string) string { return quote.ASCII(s) }
