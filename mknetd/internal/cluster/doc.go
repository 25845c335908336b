// Package cluster makes this host a node of a Kubernetes cluster: its pods get
// addresses from the node's pod range, and reach the pods of all nodes. It runs if the
// configuration has `kubernetes`, or if mknetd runs as a pod. Read it in this order:
//
//	node.go      the steps from the pod range to a Ready node
//	peers.go     describes the other nodes
//	reach.go     keeps the routes to them: routes*.go, or tunnel*.go with guard*.go
//	encrypt*.go  puts the tunnel into WireGuard
//	install.go   installs mk-cni and, with list.go, the CNI list
//	probe.go     tries the routes with packets, for doctor
//
// The packages below it enforce the policies: controller passes the objects of kubeapi to compiler,
// and events reports to tenants.
//
// If the API server does not answer, packets still flow and mknetd can restart. Only
// new pods of Kubernetes wait.
package cluster
