package lists

// WasStoredAs reports whether release 0.11 has stored this checksum for the list of an ADD. Its files have no
// revocations for `policy set`, so only that list can tell what the operator has dropped.
func (l List) WasStoredAs(sum uint32) bool {
	rights := Compile(l.Base(), HostEnv{})
	return sum == checksum([]any{rights.PolicyText(), rights.Ports})
}
