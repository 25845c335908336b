package usage

import (
	"os"
	"testing"

	"mknet/internal/link/rxcount"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// savedTotals is a store with nothing but the totals of one endpoint.
type savedTotals struct {
	*records.Store
	traffic api.Traffic
}

func (s savedTotals) SavedUsage() records.Usage {
	return records.Usage{Totals: map[endpoint.Generation]api.Traffic{{}: s.traffic}}
}

// An endpoint has received 1,000 bytes. Then a shim without the mapping sends 500, while mknetd restarts.
func TestReportsAddToTheTotalWhereverTheyBegin(t *testing.T) {
	for _, first := range []api.Counters{{}, {TxPackets: 4, TxBytes: 400}, {TxPackets: 10, TxBytes: 1000}} {
		cfg := Config{
			PinDir:   t.TempDir(),
			CountDir: t.TempDir(),
			Store:    savedTotals{traffic: api.Traffic{ReceivedPackets: 10, ReceivedBytes: 1000}},
		}
		var gen endpoint.Generation
		shim := endpoint.Process{UID: uint32(os.Getuid())}
		New(cfg).Reported(gen, first, shim)
		restarted := New(cfg)
		restarted.Reported(gen, first.Plus(api.Counters{TxPackets: 5, TxBytes: 500}), shim)
		if got := rxcount.Read(restarted.countFile(gen)); got.Packets != 15 || got.Bytes != 1500 {
			t.Errorf("reports from %d bytes on: got %+v, want 15 packets and 1500 bytes", first.TxBytes, got)
		}
	}
}
