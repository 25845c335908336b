package pump

import "mknet/spec/endpoint"

// Refusals of release 0.1.
//
// Deprecated: mk-shim and mk-agent do not send them.
const (
	RefusedBusy     Refusal = 5
	RefusedInternal Refusal = 6
)

// Agreed returns the highest version that both ends support. Call it after Match.
func Agreed(ours, theirs Hello) uint16 { return min(ours.MaxVersion, theirs.MaxVersion) }

// ValidateDNS checks that d can be written into resolv.conf.
//
// Deprecated: Use [endpoint.DNS.Validate].
func ValidateDNS(d endpoint.DNS) error {
	if err := d.Validate(); err != nil {
		return badConfig("%s", err)
	}
	return nil
}
