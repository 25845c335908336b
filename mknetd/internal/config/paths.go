package config

// ClusterDir is the directory of package cluster, below stateDir.
const ClusterDir = "kubernetes"

// ResolverSocket returns the path of the resolver's control socket, which lies beside mknetd's.
func ResolverSocket(daemonSocket string) string { return daemonSocket + ".names" }

// CountDir returns the directory in which the shims count the packets for their children.
func CountDir(daemonSocket string) string { return daemonSocket + ".usage" }

// SpareDir returns the directory for records that the disk does not take, which lies beside mknetd's socket.
func SpareDir(daemonSocket string) string { return daemonSocket + ".records" }
