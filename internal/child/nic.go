package child

import (
	"context"
	"time"

	"mknet/internal/wakeup"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// tapName replaces launchers.TapMark. mknetd gives this name to the first TAP of a namespace.
const tapName = "tap0"

// withoutSession ends a warning about a child whose agent the host cannot reach.
const withoutSession = "child run gets no exit status (0 does not mean success), and the first signal cuts the power"

// endpointPoll is how often the supervisor asks for the endpoint of a child with a NIC.
const endpointPoll = 3 * time.Second

// Link says how the packets of a Machine reach its endpoint.
type Link struct {
	Mode   endpoint.Mode
	Device string // of the host, in the mode netdev
}

// VsockLink is the Link of a child without a NIC.
var VsockLink = Link{Mode: endpoint.Multikernel}

var tapLink = Link{Mode: endpoint.Tap}

func borrowedLink(device string) Link {
	return Link{Mode: endpoint.Netdev, Device: device}
}

// watchDeletion returns a channel that is closed when mknetd has deleted the endpoint of a child with a NIC. No shim
// holds such an endpoint, so a DEL does not wait for the child, and no shim tells of it.
func (b *boot) watchDeletion(ctx context.Context) <-chan struct{} {
	if !b.Endpoint.Mode.HasNIC() {
		return nil
	}
	deleted := make(chan struct{})
	b.watching.Go(func() {
		for wakeup.Sleep(ctx, endpointPoll) {
			_, err := b.Client.GetEndpoint(ctx, b.Endpoint.Generation)
			if api.CodeOf(err) == api.NotFound {
				close(deleted)
				return
			}
		}
	})
	return deleted
}
