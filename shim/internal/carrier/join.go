package carrier

import (
	"context"
	"errors"
	"time"

	"mknet/shim/internal/binding"
	"mknet/shim/internal/process"
	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

// Time limits for calls of mknetd.
const (
	joinBudget   = 15 * time.Second       // BIND and ATTACH, with a restart of mknetd
	undoBudget   = 5 * time.Second        // UNBIND after a failed join
	leaveBudget  = 20 * time.Second       // an UNBIND may have to complete a DEL
	lookupBudget = 500 * time.Millisecond // the shim does not dial meanwhile
)

// join binds and attaches, and waits for mknetd if that restarts. If it gives up, it takes
// its BIND back. Both results are nil if ctx has ended.
func (c *Carrier) join(ctx context.Context, joiner *binding.Joiner) (*binding.Binding, error) {
	limited, cancel := context.WithTimeout(ctx, joinBudget)
	defer cancel()
	var wait backoff
	for {
		b, err := joiner.Join(limited)
		if err == nil {
			c.note(b)
			return b, nil
		}
		if retryable(err) {
			c.cfg.Log.Debug("mknetd is not ready", "err", err)
			if wait.wait(limited) {
				continue
			}
		}
		undone := c.undo(ctx, joiner)
		if ctx.Err() != nil {
			return nil, undone
		}
		return nil, errors.Join(err, undone)
	}
}

// undo takes back the BIND of a failed join, even if ctx has ended.
func (c *Carrier) undo(ctx context.Context, joiner *binding.Joiner) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoBudget)
	defer cancel()
	var wait backoff
	for {
		err := joiner.Undo(ctx)
		if err == nil || !retryable(err) || !wait.wait(ctx) {
			return err
		}
	}
}

// retryable reports whether err may go away while mknetd restarts.
func retryable(err error) bool {
	var refusal *api.Error
	return errors.As(err, &refusal) && refusal.Retryable || errors.Is(err, client.ErrUnreachable)
}

// stillBound asks mknetd whether the binding still exists.
func (c *Carrier) stillBound(ctx context.Context, attached endpoint.Endpoint) error {
	ctx, cancel := context.WithTimeout(ctx, lookupBudget)
	defer cancel()
	return binding.StillBound(ctx, c.cfg.Daemon, attached)
}

// attachAgain opens all queues again after one has failed, because that moves the indices of the
// others. A queue also fails if mknetd takes the child away: then the error is binding.ErrGone.
func (c *Carrier) attachAgain(ctx context.Context) error {
	old := c.binding
	_ = old.Close() // may fail if the link is gone
	err := c.confirm(ctx, old)
	if ctx.Err() != nil {
		return nil
	}
	if err != nil {
		return err
	}
	fresh, err := c.join(ctx, old.Rejoiner(c.cfg.Daemon))
	if fresh == nil {
		return binding.AsGone(err)
	}
	c.binding = fresh
	if billed := c.counters.Billed; billed != nil {
		billed.ByShim.Store(true) // each ATTACH clears it
	}
	return nil
}

// confirm waits until mknetd says that the binding is still ours.
func (c *Carrier) confirm(ctx context.Context, b *binding.Binding) error {
	ctx, cancel := context.WithTimeout(ctx, joinBudget)
	defer cancel()
	var wait backoff
	for {
		limited, release := context.WithTimeout(ctx, reportBudget)
		err := b.Confirm(limited, c.cfg.Daemon)
		release()
		if !retryable(err) || !wait.wait(ctx) {
			return err
		}
	}
}

// mustLeave reports whether a shim that was told to end must send UNBIND. The runtime does that for its
// own BIND. A successor has the same sandbox, so the UNBIND of a displaced shim would end its binding.
// The child of a dead runtime stays bound, so that mknetd counts its outage.
func (c *Carrier) mustLeave(ctx context.Context, b *binding.Binding) bool {
	if c.cfg.Request.Nonce != "" || errors.Is(context.Cause(ctx), process.ErrEnded) {
		return false
	}
	return !b.Revoked() || c.stillBound(context.WithoutCancel(ctx), b.Endpoint) == nil
}

func (c *Carrier) leave(ctx context.Context, gen endpoint.Generation) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveBudget)
	defer cancel()
	return binding.Leave(ctx, c.cfg.Daemon, gen, c.cfg.Request.Sandbox)
}
