package usage

import (
	"context"
	"path/filepath"

	"mknet/internal/link/rxcount"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func (m *Meter) countFile(gen endpoint.Generation) string {
	return filepath.Join(m.cfg.CountDir, gen.String())
}

// readShim adds the counters of a child's shim to a sample.
func (m *Meter) readShim(ep endpoint.Endpoint, s *sample) {
	if ep.Mode.HasShim() {
		s.shim = m.cfg.Report(ep.Generation)
		s.sentOn = rxcount.Read(m.countFile(ep.Generation))
	}
}

// HandOver prepares the count for a process that gets a child's TUN next. It returns the path of the file in which
// that process may count, or "" after an error. The TUN's counter is the source until it counts or reports.
func (m *Meter) HandOver(ctx context.Context, ep endpoint.Endpoint, to endpoint.Process) string {
	total, err := m.Read(ctx, ep)
	m.warn(ctx, ep, err)
	path := m.countFile(ep.Generation)
	err = rxcount.Raise(path, rxcount.Count{Packets: total.ReceivedPackets, Bytes: total.ReceivedBytes}, int(to.UID))
	if err != nil {
		m.cfg.Log.Warn("cannot make the file for a child's usage", "generation", ep.Generation.String(), "err", err)
		return ""
	}
	return path
}

// Reported keeps the count for a shim that has not mapped its file. The shim's totals may be below the endpoint's, for
// example if it has begun at 0 after a restart of mknetd. So its first report sets the difference.
func (m *Meter) Reported(gen endpoint.Generation, c api.Counters, shim endpoint.Process) {
	path := m.countFile(gen)
	file := rxcount.Read(path)
	if !file.ByShim && !file.ByReports {
		// The ledger's lock could deadlock here, because its holder waits for Config.Report. An old total only lags.
		_, l, _ := m.ledgerLocked(gen)
		earlier := l.Received.Minus(count{Packets: c.TxPackets, Bytes: c.TxBytes})
		file = rxcount.Count{ByReports: true, EarlierPackets: earlier.Packets, EarlierBytes: earlier.Bytes}
	}
	file.Packets = file.EarlierPackets + c.TxPackets
	file.Bytes = file.EarlierBytes + c.TxBytes
	_ = rxcount.Raise(path, file, int(shim.UID)) // HandOver has logged the cause
}
