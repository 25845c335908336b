package flowring

import "mknet/spec/api"

// Hello is the result of the check of a TLS server name, or of an HTTP request: enum hello_result in bpf/tls_reader.h.
// It is 0 in all other records.
type Hello uint8

// The results.
const (
	HelloPasses Hello = iota + 1 // with another name than the record of the SYN has
	HelloNotListed
	HelloUnpaired // the endpoint has not resolved this name to this address
	HelloNoName
	HelloNotTLS // or not HTTP
	HelloAltered
	HelloUnproven // a reset of a segment that belongs to no checked connection
)

// Faults with which the HTTP relay makes other records. No Record has them.
const (
	HelloFailed Hello = 0xfe // the company's proxy is not reachable, or the lookup of a target has failed
	HelloNoSlot Hello = 0xff // it has no slot for a SYN
)

// Note says why a hello is denied. For HelloUnpaired it assumes that a rule lists the name.
func (h Hello) Note() string {
	return map[Hello]string{
		HelloNotListed: "not-listed", HelloUnpaired: "other-address", HelloNoName: "no-name", HelloNotTLS: "not-tls", HelloAltered: "altered",
		HelloUnproven: api.FlowMidstream,
	}[h]
}

// RequestNote is Note for an HTTP request.
func (h Hello) RequestNote() string {
	if h == HelloNotTLS {
		return api.FlowNotHTTP
	}
	return h.Note()
}
