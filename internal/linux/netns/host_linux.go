package netns

// HostCookie identifies mknetd's own network namespace until the next boot.
func HostCookie() (uint64, error) { return cookie() }
