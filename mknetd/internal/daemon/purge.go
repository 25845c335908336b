package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/optional/cluster"
	"mknet/mknetd/internal/optional/containers"
	"mknet/mknetd/internal/optional/legacy/migrate"
	"mknet/mknetd/internal/records"
	"mknet/mknetd/internal/restart"
	"mknet/spec/endpoint"
)

// Purge removes mknet from the host, and calls say for each removed object. Without force, it refuses if there are
// endpoints. It fails if a mknetd runs.
func Purge(ctx context.Context, cfg config.Config, log *slog.Logger, force bool, say func(string)) (err error) {
	toClose := new(closers)
	defer func() { err = errors.Join(err, toClose.closeAll()) }()
	store, err := openRecords(cfg, log, toClose)
	if err != nil {
		return err
	}
	old, err := oldEndpoints(cfg)
	if err != nil {
		return err
	}
	if !force {
		// With another stateDir, running endpoints would count as orphans.
		if err := restart.Check(cfg); err != nil {
			return err
		}
		if err := checkUnused(append(store.List(), old...), len(store.Damaged())); err != nil {
			return err
		}
	}
	if err := convertOldFiles(cfg, store, log); err != nil {
		return err
	}
	cfg.PolicyDir = "" // purge needs no policies, so a damaged file must not stop it
	c, err := openCore(ctx, cfg, clusterInputs{}, store, log, toClose)
	if err != nil {
		return err
	}
	return errors.Join(
		c.purge(ctx, say),
		containers.Purge(ctx, c.engine, cfg, log),
		cluster.Purge(),
		cluster.Leave(cfg.Socket),
		restart.Forget(),
	)
}

// checkUnused returns an error that names the first endpoints, if there are any. damaged counts those without a name.
func checkUnused(users []endpoint.Endpoint, damaged int) error {
	const maxNames = 5
	total := len(users) + damaged
	if total == 0 {
		return nil
	}
	var names []string
	for _, ep := range users[:min(len(users), maxNames)] {
		names = append(names, records.Name(ep))
	}
	if len(names) < total {
		names = append(names, "...")
	}
	return fmt.Errorf("containers still use mknet: %s. Delete them first, or add --yes to cut them off",
		strings.Join(names, ", "))
}

// purge also removes the rules and programs of release 0.1. That release's endpoints go while migrate drops their
// packets, so that none is open in between.
func (c *core) purge(ctx context.Context, say func(string)) error {
	removeAll := func(ctx context.Context) error { return c.engine.Purge(ctx, say) }
	if err := migrate.Kernel(ctx, c.cfg, c.records, c.log, removeAll); err != nil {
		return err
	}
	return removeAll(ctx)
}
