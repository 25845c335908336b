package agent

import (
	"context"
	"time"

	"mknet/internal/wakeup"
	"mknet/spec/pump"
)

const (
	// nicPatience is how long the driver may need to find the NIC.
	nicPatience = 30 * time.Second
	nicRetry    = time.Second
)

// RunAlone configures and repairs the NIC of a child that has no shim, until ctx ends. It fails only if the NIC has
// never worked.
func (a *Agent) RunAlone(ctx context.Context, cfg pump.LinkConfig) error {
	for began := time.Now(); ; {
		ack, err := a.configure(cfg)
		if err == nil {
			at, dev := a.begin(cfg, true)
			err = a.keepLink(ctx, at, dev, inForce(cfg, ack))
			a.end(at, err)
		}
		if !a.Gateway().IsValid() && time.Since(began) > nicPatience {
			return err
		}
		if !wakeup.Sleep(ctx, nicRetry) {
			return nil
		}
		a.log.Warn("configuring the NIC again", "err", err)
	}
}
