package main

import (
	"context"
	"log/slog"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/kernel/netns"
	"mknet/mknetd/internal/legacy/migrate"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
)

// convertFiles adds the state of release 0.1 to the store, and closes the store after an
// error.
func convertFiles(cfg config.Config, st *records.Store, log *slog.Logger) error {
	bootID, err := netns.BootID()
	if err == nil {
		err = migrate.Files(cfg, st, bootID, log)
	}
	if err != nil {
		st.Close()
	}
	return err
}

// allEndpoints lists the records and the endpoints that convertFiles would add.
func allEndpoints(cfg config.Config, st *records.Store) ([]endpoint.Endpoint, error) {
	bootID, err := netns.BootID()
	if err != nil {
		return nil, err
	}
	old, err := migrate.Endpoints(cfg.StateDir, bootID)
	return append(st.List(), old...), err
}

// Start replaces the rules and programs of release 0.1, and starts the engine.
func (d *daemon) Start(ctx context.Context) error {
	return d.Engine.Start(ctx, func(rebuild func(context.Context) error) error {
		return migrate.Kernel(ctx, d.cfg, d.store, d.log, rebuild)
	})
}

// Purge also removes the rules and programs of release 0.1. Its endpoints go behind the
// fence, so that none is open in between.
func (d *daemon) Purge(ctx context.Context, say func(string)) error {
	purge := func(ctx context.Context) error { return d.Engine.Purge(ctx, say) }
	if err := migrate.Kernel(ctx, d.cfg, d.store, d.log, purge); err != nil {
		return err
	}
	return purge(ctx)
}
