package records

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"

	"mknet/spec/endpoint"
)

// UnsupportedError means that a record is whole, but only a later mknetd understands it.
// The store never rewrites such a record.
type UnsupportedError struct {
	Endpoint endpoint.Endpoint // the fields that every build writes in the same way
	Reason   error
}

func (e *UnsupportedError) Error() string {
	return fmt.Sprintf("%v (start the mknetd that made this endpoint, or delete the container)", e.Reason)
}

// stable has the fields of a record that no release may change.
type stable struct {
	endpoint.Attachment
	Generation endpoint.Generation `json:"generation"`
	Mode       endpoint.Mode       `json:"mode"`
	State      endpoint.State      `json:"state"`
	Needs      []string            `json:"needs"`
	Namespace  endpoint.Namespace  `json:"namespace"`
}

func decode(gen endpoint.Generation, text []byte) (*record, error) {
	var head stable
	if err := json.Unmarshal(text, &head); err != nil {
		return nil, err
	}
	if head.Generation != gen || head.Attachment.Validate() != nil || head.Namespace.BootID == "" {
		return nil, errors.New("is not the record of this endpoint")
	}
	var ep endpoint.Endpoint
	err := json.Unmarshal(text, &ep)
	if err != nil { // an unknown feature may have changed the type of a field
		ep = endpoint.Endpoint{Generation: gen, Attachment: head.Attachment, Mode: head.Mode, State: head.State, Needs: head.Needs, Namespace: head.Namespace}
	}
	if why := ep.Supported(); why != nil {
		return nil, &UnsupportedError{ep, why}
	}
	if err != nil {
		return nil, err
	}
	if !ep.Address.Is4() || !ep.Gateway.Is4() || ep.HostLink == "" {
		return nil, errors.New("lacks its address, gateway or host link")
	}
	if ip := ep.IPv6; ep.DualStack() && (!ip.Address.Is6() || !ip.Gateway.Is6() || !ip.Subnet.Contains(ip.Address)) {
		return nil, errors.New("lacks its IPv6 address, subnet or gateway")
	}
	migrateDegraded(&ep)
	return &record{ep: &ep, sum: crc32.ChecksumIEEE(text)}, nil
}

// encode returns the file for a record.
func encode(ep endpoint.Endpoint) ([]byte, error) {
	text, err := json.MarshalIndent(ep, "", "  ")
	return append(text, '\n'), err
}

// Unsupported returns the endpoints in Damaged that have an UnsupportedError.
func (s *Store) Unsupported() (list []endpoint.Endpoint) {
	for _, err := range s.Damaged() {
		if u, ok := errors.AsType[*UnsupportedError](err); ok {
			list = append(list, u.Endpoint)
		}
	}
	return list
}
