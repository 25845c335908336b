package lifecycle

import (
	"context"
	"sync"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func errorOf[T any](_ T, err error) error { return err }

// The race detector sees only accesses that overlap, and most tests make one call at a time.
// Here monitoring reads all the time, while each feature is used for the first time.
func TestReadersDuringChanges(t *testing.T) {
	n := node.Prepare(t, node.PodPool, "auditInterval: 1s", "flows: {record: all}")
	n.AddUplink6(t)
	n.Start(t)
	n.StartNames(t)
	n.AddPod(t, "stays", netlab.New(t))
	server := netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80")
	c, ctx := n.Client(t), t.Context()
	changing, done := context.WithCancel(ctx)
	var readers, writers sync.WaitGroup
	defer readers.Wait()
	defer done()
	for name, read := range map[string]func() error{
		"health":      func() error { return errorOf(c.Health(ctx)) },
		"config":      func() error { return errorOf(c.Config(ctx)) },
		"metrics":     func() error { return errorOf(c.Metrics(ctx)) },
		"activity":    func() error { return errorOf(c.Activity(ctx)) },
		"differences": func() error { return errorOf(c.Differences(ctx)) },
		"policies":    func() error { return errorOf(c.PoliciesByAddress(ctx)) },
		"addresses":   func() error { return errorOf(c.Opened(ctx, "stays")) },
		"flows":       func() error { return c.Flows(ctx, api.FlowRequest{}, func(api.FlowPage) error { return nil }) },
		"trace":       func() error { return errorOf(c.Trace(ctx, api.TraceRequest{From: "stays", To: netlab.InternetAddr})) },
	} {
		readers.Go(func() {
			for ; changing.Err() == nil; time.Sleep(100 * time.Millisecond) {
				if err := read(); err != nil {
					t.Errorf("%s: %v", name, err)
					return
				}
			}
		})
	}
	write := func(name string, f func(t *testing.T)) { writers.Go(func() { t.Run(name, f) }) }
	write("IPv6", func(t *testing.T) {
		_, del := n.AddFirstIPv6(t)
		del()
	})
	write("documents", func(t *testing.T) { n.ApplyPolicy(t, node.OnlyPort80) })
	for _, kind := range node.Kinds() {
		write(kind, func(t *testing.T) {
			w := n.BootWorkload(t, kind, kind, nil)
			netlab.MustConnect(t, w.Namespace, server)
			n.Confine(t, kind, "{egressDefault: reject, egress: [{to: [{domain: example.org}], protocol: tls, ports: [{port: 443}]}]}")
			w.Rejected(t, "tcp", server)
			w.Stop()
			netlab.Must(t, w.CNI(t, n, "DEL"))
			n.WaitDeleted(t, w.Endpoint)
		})
	}
	writers.Wait()
}
