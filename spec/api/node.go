package api

// NodeSuffix names a file when added to the path of mknetd's socket. It exists if the host has
// served as a node of Kubernetes since it booted. Then mk-cni's STATUS succeeds.
const NodeSuffix = ".node"

// CauseNotJoined is the code of a HealthCause: the node does not have its routes to the other
// nodes, or the policies of the cluster.
const CauseNotJoined = "cluster-not-joined"

// CauseProxyClosed is the code of a HealthCause: the checks at the company's proxy are not in force yet.
const CauseProxyClosed = "proxy-closed"
