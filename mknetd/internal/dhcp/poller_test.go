package dhcp

import (
	"os"
	"runtime"
	"sync"
	"testing"
)

// More sockets become readable at once than one call reports, and each has several messages.
func TestPollerServesAllWithoutGoroutines(t *testing.T) {
	const sockets, messages = 200, 3
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	p, err := newPoller()
	must(err)
	defer p.close()
	var unread sync.WaitGroup
	var senders []*os.File
	before := runtime.NumGoroutine()
	for range sockets {
		r, w, err := os.Pipe()
		must(err)
		defer w.Close()
		defer r.Close()
		forget, err := p.watch(r, func() {
			if n, _ := r.Read(make([]byte, 1)); n == 1 {
				unread.Done()
			}
		})
		must(err)
		defer forget()
		senders = append(senders, w)
	}
	if more := runtime.NumGoroutine() - before; more > sockets/10 {
		t.Errorf("%d silent sockets take %d goroutines", sockets, more)
	}
	for range 20 {
		unread.Add(sockets * messages)
		for _, w := range senders {
			_, err := w.Write(make([]byte, messages))
			must(err)
		}
		unread.Wait()
	}
}
