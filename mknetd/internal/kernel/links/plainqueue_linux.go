package links

import (
	"context"
	"errors"
	"os"
	"time"

	"mknet/internal/linux/netns"
	"mknet/shim/tun"
	"mknet/spec/endpoint"
)

// ErrQueueOpen is returned by OpenPlainQueue if a process still has a queue of the TUN.
var ErrQueueOpen = errors.New("a queue of the TUN is still open")

// queueWait covers a process that is ending, and a forked one that has not called exec yet.
const queueWait = time.Second

// OpenPlainQueue attaches a non-blocking queue for bare IP packets to the endpoint's TUN. It
// must be the only one: the kernel spreads flows over all queues, and only the first queue
// chooses the header (tun_set_iff in drivers/net/tun.c).
func (h *Host) OpenPlainQueue(ctx context.Context, ep endpoint.Endpoint, ns *netns.Namespace) (file *os.File, err error) {
	for end := time.Now().Add(queueWait); ; time.Sleep(queueWait / 20) {
		o := h.tun(ep, ns, tunKind)
		err = o.run(ctx, func(s nsHandle) error {
			l, err := o.required(s)
			if err != nil {
				return err
			}
			if hasOpenQueue(l) {
				return ErrQueueOpen
			}
			return s.do(func() error {
				queues, err := tun.Open(o.Link, 1, false)
				if err == nil {
					file = queues[0].File()
				}
				return err
			})
		})
		if !errors.Is(err, ErrQueueOpen) || time.Now().After(end) {
			return file, err
		}
	}
}
