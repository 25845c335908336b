package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"syscall"

	"mknet/mknetd/internal/cli"
	"mknet/mknetd/internal/cluster"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/containers"
	"mknet/mknetd/internal/doctor"
	"mknet/mknetd/internal/engine"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/netns"
	"mknet/mknetd/internal/legacy/migrate"
	"mknet/mknetd/internal/names/resolver"
	"mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/records"
	"mknet/mknetd/internal/restart"
	"mknet/mknetd/internal/system/capability"
	"mknet/mknetd/internal/trace"
	"mknet/spec/delqueue"
)

// daemon joins the parts that serve the API.
type daemon struct {
	*engine.Engine
	*policy.Node
	*trace.Tracer
	host  *links.Host
	store *records.Store
	cfg   config.Config
	log   *slog.Logger
}

// remote describes the pods of other nodes in a cluster.
type remote struct {
	ranges []netip.Prefix
	podMTU func(egressBytes int) int
	claims engine.Claims
}

// open opens the firewall and makes the engine, but does not start it. The records are
// open already: a second mknetd fails there, before it changes anything.
func open(ctx context.Context, cfg config.Config, others remote, st *records.Store, log *slog.Logger) (*daemon, error) {
	cfg.TransitPool = migrate.TransitPool(cfg.Pools(), st.List())
	host, err := links.Open()
	if err != nil {
		st.Close()
		return nil, err
	}
	d := &daemon{host: host, store: st, cfg: cfg, log: log}
	fw, err := firewall.Open(ctx, firewall.Config{
		Program:   cfg.IPTables(),
		ChildPool: cfg.ChildPool, TransitPool: cfg.TransitPool, ChildPool6: cfg.ChildPool6, Routed6: !cfg.Masquerade6,
		Metadata: cfg.Metadata(), NAT64: cfg.NAT64Prefixes, ConnLimit: cfg.ConnectionLimit, Remote: others.ranges,
	})
	if err == nil {
		d.Engine, err = engine.New(engine.Config{
			Config: cfg, ClusterMTU: others.podMTU, Claims: others.claims, DeferredDir: delqueue.DefaultDir,
		}, log, host, fw, st)
	}
	if err != nil {
		host.Close()
		st.Close()
		return nil, err
	}
	d.Node = d.Policy()
	d.Tracer = &trace.Tracer{Node: d.View(), Pools: cfg.PodPools, Metadata: cfg.Metadata(), Log: log, Resolver: func() error {
		_, err := resolver.Problems(resolver.ControlSocket(cfg.Socket))
		return err
	}}
	return d, nil
}

func openRecords(cfg config.Config, log *slog.Logger) (*records.Store, error) {
	bootID, err := netns.BootID()
	if err != nil {
		return nil, err
	}
	st, earlier, err := records.Open(cfg.StateDir, bootID)
	if earlier > 0 {
		log.Info("released the endpoints of earlier boots", "endpoints", earlier)
	}
	return st, err
}

// Close stops the engine and closes the records. The kernel objects stay.
func (d *daemon) Close() error {
	d.Engine.Close()
	d.host.Close()
	d.store.Close()
	return nil
}

func openDaemon(ctx context.Context, cfg config.Config, log *slog.Logger) (cli.Daemon, error) {
	if err := capability.Check(capability.NetAdmin, capability.SysAdmin); err != nil {
		return nil, err
	}
	if missing, ok := errors.AsType[*capability.Error](capability.CheckOnHost()); ok { // endpoints without a policy work
		log.Warn("no policy can be enforced", "err", missing.What, "fix", missing.Cure)
	}
	st, err := openRecords(cfg, log)
	if err == nil {
		err = convertFiles(cfg, st, log)
	}
	if err != nil {
		return nil, err
	}
	if cfg.Kubernetes.Enabled() {
		return openNode(ctx, cfg, st, log)
	}
	if err := cluster.Leave(cfg.Socket); err != nil {
		log.Warn("STATUS may succeed although an ADD would fail", "err", err)
	}
	d, err := open(ctx, cfg, remote{}, st, log)
	if err != nil {
		return nil, err
	}
	return &standalone{daemon: d}, nil
}

// standalone is the daemon of a host outside Kubernetes. It also serves Docker and podman.
type standalone struct {
	*daemon
	driver *containers.Server // nil: it has not started
}

// Start succeeds without the driver, because all other callers work.
func (s *standalone) Start(ctx context.Context) (err error) {
	if err := s.daemon.Start(ctx); err != nil {
		return err
	}
	if s.driver, err = containers.Start(s.Engine, s.cfg, s.log); errors.Is(err, syscall.EADDRINUSE) {
		s.log.Info("another mknetd serves Docker and podman")
	} else if err != nil {
		s.log.Warn("Docker and podman 5 cannot use mknet", "err", err)
	}
	return nil
}

// Drain answers the running calls of Docker and podman.
func (s *standalone) Drain() {
	if s.driver != nil {
		s.driver.Drain()
	}
}

func (s *standalone) Close() error {
	if s.driver != nil {
		s.driver.Close()
	}
	return s.daemon.Close()
}

func purge(ctx context.Context, cfg config.Config, log *slog.Logger, yes bool, say func(string)) error {
	st, err := openRecords(cfg, log)
	if err != nil {
		return err
	}
	users, err := allEndpoints(cfg, st)
	if err == nil && !yes {
		err = restart.Check(cfg) // with another stateDir, running endpoints would count as orphans
	}
	if err != nil {
		st.Close()
		return err
	}
	if damaged := st.Damaged(); len(users)+len(damaged) > 0 && !yes {
		defer st.Close()
		var names []string
		for _, ep := range users[:min(len(users), 5)] {
			names = append(names, doctor.Name(ep))
		}
		if len(names) < len(users)+len(damaged) {
			names = append(names, "...")
		}
		return fmt.Errorf("containers still use mknet: %s. Delete them first, or add --yes to cut them off", strings.Join(names, ", "))
	}
	if err := convertFiles(cfg, st, log); err != nil {
		return err
	}
	cfg.PolicyDir = "" // purge needs no policies, so a damaged file must not stop it
	d, err := open(ctx, cfg, remote{}, st, log)
	if err != nil {
		return err
	}
	return errors.Join(d.Purge(ctx, say), containers.Purge(ctx, cfg, log), cluster.Purge(), cluster.Leave(cfg.Socket), restart.Forget(), d.Close())
}
