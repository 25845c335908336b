package engine

import (
	"context"
	"log/slog"

	"mknet/mknetd/internal/kernel"
	"mknet/spec/endpoint"
)

// logEvent logs an event of an endpoint, and the process that caused it.
func logEvent(log *slog.Logger, name string, ep endpoint.Endpoint, by endpoint.Process, more ...slog.Attr) {
	attrs := append([]slog.Attr{
		slog.String("event", name),
		slog.String("endpoint", ep.Attachment.String()),
		slog.String("generation", ep.Generation.String()),
		slog.String("state", string(ep.State)),
	}, more...)
	if by.PID != 0 || by.Comm != "" {
		attrs = append(attrs,
			slog.Int("peerPid", by.PID),
			slog.Int("peerUid", int(by.UID)),
			slog.String("peerComm", by.Comm))
	}
	log.LogAttrs(context.Background(), slog.LevelInfo, "endpoint", attrs...)
}

// objectEvent logs an event of a kernel object. Each ADD makes about thirty, so only
// repairs have level info.
func (e *Engine) objectEvent(level slog.Level, name string, ep endpoint.Endpoint, o kernel.Object, more ...slog.Attr) {
	e.log.LogAttrs(e.ctx, level, "object", append([]slog.Attr{
		slog.String("event", name),
		slog.String("generation", ep.Generation.String()),
		slog.String("object", o.Kind+" "+o.Name),
		slog.String("where", o.Where),
	}, more...)...)
}
