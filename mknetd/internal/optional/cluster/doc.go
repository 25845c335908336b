// Package cluster makes this host a node of a Kubernetes cluster: its pods get
// addresses from the node's pod range, and reach the pods of all nodes. It runs if the
// configuration has `kubernetes`, or if mknetd runs as a pod. Read it in this order:
//
//	node.go       opens and starts the node; stored.go has its files
//	ranges.go     gets its pod range
//	peers.go      describes the other nodes
//	reconcile.go  routes to them with package tunnel, and with reserve*.go and encrypt.go
//	install.go    installs mk-cni and, with list.go, the CNI list
//	status.go     says if the node is ready; readiness.go finds one that encryption isolates
//	probe.go      tries the routes with packets; outages.go has doctor's words
//
// The packages below it enforce the policies: controller passes the objects of kubeapi to compiler,
// and events reports to tenants.
//
// If the API server does not answer, packets still flow and mknetd can restart. Only
// new pods of Kubernetes wait.
package cluster
