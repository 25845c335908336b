package mkshim

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"mknet/shim/session"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// A shim that is told to stop repeats no step itself, so only its client bridges a restart. UNBIND relies on that.
func TestLastCallWaitsForARestart(t *testing.T) {
	suite.Root(t)
	dir := t.TempDir()
	netlab.Must(t, session.CreateTokenFile(dir+"/token", session.NewToken()))
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		err := Run(ctx, Config{
			Endpoint:  api.Selector{Generation: endpoint.NewGeneration()},
			Sandbox:   endpoint.Sandbox{ID: "s", Generation: "1"},
			Agent:     "unix://" + dir + "/agent.sock",
			TokenFile: dir + "/token",
			Socket:    dir + "/mknetd.sock",
			Log:       slog.New(slog.DiscardHandler),
		})
		if waited := time.Since(began).Truncate(time.Second); waited != restartWait {
			t.Errorf("Run returns %v after %s, want a wait of %s", err, waited, restartWait)
		}
	})
}
