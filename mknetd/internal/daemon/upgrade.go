package daemon

import (
	"context"
	"log/slog"

	"mknet/internal/linux/uptime"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/optional/legacy/migrate"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
)

// convertOldFiles adds the state of release 0.1 to the records.
func convertOldFiles(cfg config.Config, store *records.Store, log *slog.Logger) error {
	bootID, err := uptime.BootID()
	if err != nil {
		return err
	}
	return migrate.Files(cfg, store, bootID, log)
}

// oldEndpoints lists the endpoints that convertOldFiles would add.
func oldEndpoints(cfg config.Config) ([]endpoint.Endpoint, error) {
	bootID, err := uptime.BootID()
	if err != nil {
		return nil, err
	}
	return migrate.Endpoints(cfg.StateDir, bootID)
}

// replaceOldRules replaces the rules and programs of release 0.1, if the kernel has them.
func (c *core) replaceOldRules(ctx context.Context, ensureShared func() error) error {
	return migrate.Kernel(ctx, c.cfg, c.records, c.log, func(ctx context.Context) error {
		if err := ensureShared(); err != nil {
			return err
		}
		return c.engine.Rebuild(ctx)
	})
}
