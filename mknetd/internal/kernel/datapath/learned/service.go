package learned

// OfService is Name.Spare of a stored name that belongs to a Service: NAME_OF_SERVICE of bpf/patterns.h.
const OfService = 1

// Spelling returns a name with another text, which matches the same rules as n. If you learn its Pair,
// a TLS client may send that text as the server name.
func (s Secret) Spelling(n *Name, text string) Name {
	other := Name{Owner: n.Owner}
	other.Length = uint32(copy(other.Text[:], text))
	other.Hash[0] = s.hash('~', text+" "+n.String())
	copy(other.Hash[1:], n.Hash[:])
	return other
}
