package carrier

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"mknet/shim/transport"
)

// pausedVMM answers all dials when its child goes on.
type pausedVMM struct {
	goesOn        time.Time
	open, hangUps atomic.Int32
}

type vmmConn struct {
	net.Conn
	vmm *pausedVMM
}

func (c vmmConn) Close() error {
	c.vmm.open.Add(-1)
	return nil
}

func (v *pausedVMM) connect(ctx context.Context, _ transport.Address) (net.Conn, error) {
	v.open.Add(1)
	select {
	case <-time.After(time.Until(v.goesOn)):
		return vmmConn{vmm: v}, nil
	case <-ctx.Done():
		v.open.Add(-1)
		v.hangUps.Add(1)
		return nil, ctx.Err()
	}
}

func pausedForADay(t *testing.T) (*dialer, *pausedVMM) {
	agent, err := transport.Parse("hvsock:///run/vm.sock:1023")
	if err != nil {
		t.Fatal(err)
	}
	vmm := &pausedVMM{goesOn: time.Now().Add(24 * time.Hour)}
	return &dialer{agent: agent, connect: vmm.connect}, vmm
}

func TestDialsWaitForAPausedChild(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, vmm := pausedForADay(t)
		for {
			_, err := d.dial(t.Context())
			if err == nil {
				break
			}
			if !errors.Is(err, &transport.DialError{Kind: transport.TimedOut}) || vmm.open.Load() >= 50 {
				t.Fatalf("%v, with %d open sockets", err, vmm.open.Load())
			}
		}
		synctest.Wait()
		if late := time.Since(vmm.goesOn); late != 0 || vmm.hangUps.Load() != 0 || vmm.open.Load() != 1 {
			t.Errorf("connected %s late, with %d hang-ups and %d open sockets", late, vmm.hangUps.Load(), vmm.open.Load())
		}
	})
}

func TestDialsEndWithTheShimsTimeLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, vmm := pausedForADay(t)
		d.giveUp = time.Now().Add(time.Hour)
		for time.Now().Before(d.giveUp) {
			if _, err := d.dial(t.Context()); err == nil {
				t.Fatal("a paused child has answered")
			}
		}
		d.reset()
		if late := time.Since(d.giveUp); late > dialTimeout || vmm.open.Load() != 0 {
			t.Errorf("ended %s late, with %d open sockets", late, vmm.open.Load())
		}
	})
}
