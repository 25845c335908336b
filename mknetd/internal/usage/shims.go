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

// Reported keeps the count for a shim that has not mapped its file. Such a shim continues the totals that it has read
// from mknetd.
func (m *Meter) Reported(gen endpoint.Generation, c api.Counters, shim endpoint.Process) {
	reported := rxcount.Count{Packets: c.TxPackets, Bytes: c.TxBytes, ByShim: true}
	_ = rxcount.Raise(m.countFile(gen), reported, int(shim.UID)) // HandOver has logged the cause
}
