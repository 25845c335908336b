package datapath

import (
	"slices"
	"sync"
	"testing"

	"mknet/tests/lab/netlab"
)

// If a flow is faster than the reader, the kernel's buffer never gets empty.
func TestTraceSyncEndsDuringAHeavyFlow(t *testing.T) {
	d := open(t, Config{})
	a, b := startPod(t, d, 10, 1500), startPod(t, d, 20, 1500)
	tr := startTrace(t, d, TraceFilter{From: a.Address, To: b.Address, Protocol: protoUDP})
	frame := a.frame(ipv4{dst: b.Address, proto: protoUDP, payload: udp(40, 7)})
	synced := make(chan error, 1)
	var senders sync.WaitGroup
	var once sync.Once
	for range 4 { // they queue for the reader's lock, so the reader gets one event a round
		senders.Go(func() {
			for round := 0; round < 300 && len(synced) == 0; round++ {
				d.traces.mu.Lock()
				if a.inject(t, frame); round == 2 {
					go once.Do(func() { _, err := tr.Sync(); synced <- err })
				}
				if round == 250 && len(synced) == 0 {
					t.Error("Sync waits for the end of the flow")
				}
				d.traces.mu.Unlock()
			}
		})
	}
	senders.Wait()
	netlab.Must(t, <-synced)
}

// After Sync a trace has all events, or knows that some are lost.
func TestTraceSync(t *testing.T) {
	netlab.Clean(t)
	d := open(t, Config{})
	a, b := startPod(t, d, 10, 1500), startPod(t, d, 20, 1500)
	tr := startTrace(t, d, TraceFilter{From: a.Address, To: b.Address, Protocol: protoUDP})
	frame := a.frame(ipv4{dst: b.Address, proto: protoUDP, payload: udp(40, 7)})
	a.inject(t, frame)
	if lost, err := tr.Sync(); lost || err != nil || len(tr.Events()) < 2 {
		t.Errorf("one packet: %d events, lost: %v, %v", len(tr.Events()), lost, err)
	}
	a.inject(t, slices.Repeat([][]byte{frame}, traceQueue)...)
	if lost, err := tr.Sync(); !lost || err != nil {
		t.Errorf("more events than the queue holds: lost: %v, %v", lost, err)
	}
}
