package engine

import (
	"context"
	"fmt"
	"log/slog"

	"mknet/mknetd/internal/kernel"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
)

// logEvent logs an event of an endpoint, and the process that caused it.
func logEvent(log *slog.Logger, name string, ep endpoint.Endpoint, by endpoint.Process, more ...slog.Attr) {
	logEventAt(slog.LevelInfo, log, name, ep, by, more...)
}

func logEventAt(
	level slog.Level, log *slog.Logger, name string, ep endpoint.Endpoint, by endpoint.Process, more ...slog.Attr,
) {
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
	log.LogAttrs(context.Background(), level, "endpoint", append(attrs, slog.String("name", records.Name(ep)))...)
}

// objectEvent logs an event of a kernel object. Each ADD makes about thirty, so only
// repairs have level info.
func (e *Engine) objectEvent(level slog.Level, name string, ep endpoint.Endpoint, o kernel.Object, more ...slog.Attr) {
	attrs := append([]slog.Attr{
		slog.String("event", name),
		slog.String("generation", ep.Generation.String()),
		slog.String("object", o.Kind+" "+o.Name),
		slog.String("where", o.Where),
	}, more...)
	e.log.LogAttrs(e.ctx, level, "object", append(attrs, slog.String("name", records.Name(ep)))...)
}

// withName adds an endpoint's name to an error, for a log line that may be about several. nil stays nil.
func withName(ep endpoint.Endpoint, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", records.Name(ep), err)
}
