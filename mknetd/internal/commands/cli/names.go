package cli

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"mknet/internal/linux/capability"
	"mknet/mknetd/internal/commands/subcmd"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/daemon"
	"mknet/mknetd/internal/migrate"
	"mknet/mknetd/internal/names/resolver"
)

const namesHelp = `Names runs the DNS proxy. If an endpoint's policy has domain names, the DNS proxy
answers its DNS queries, and opens the addresses in the replies. Without it, no name
opens. It also runs the HTTP relay, which checks requests to port 80 and to your
company's proxy. Run it beside serve, with the same configuration. It keeps working
while serve restarts.

SIGHUP loads the program and the configuration again. A second DNS proxy takes over
from a running one. Neither loses a query.

If you give serve flags for pools, directories or Kubernetes, repeat them here.

Exit status: 0 stopped, or --check found no error; 1 the DNS proxy failed; 2 wrong
arguments or configuration.`

func (p *Program) namesCommand() *cobra.Command {
	var files subcmd.ConfigFlags
	var check bool
	cmd := &cobra.Command{
		Use: "names", Short: "run the DNS proxy for rules with domain names", Args: cobra.NoArgs, Long: namesHelp,
		RunE: func(cmd *cobra.Command, _ []string) error {
			origin := resolver.Origin{Version: p.Version, Source: files.Source(cmd)}
			cfg, err := files.Load(cmd)
			if err != nil {
				return err
			}
			if check { // a reload asks this, and the running proxy must stay with the endpoints of its own release
				return migrate.Check(cfg)
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGTERM, os.Interrupt)
			defer stop()
			log := p.startLog(cfg.Log)
			err = resolver.Run(ctx, resolver.Config{
				Settings: resolverSettings(cfg), Pins: cfg.PinDir(), Control: config.ResolverSocket(cfg.Socket),
				Origin: origin, Log: log, Ready: func() { daemon.TellSystemd(log, "READY=1") }, MayReload: wouldResolve,
			})
			if err != nil {
				return subcmd.Exit(subcmd.ExitDiffers, capability.Explain(err, capability.NetAdmin, capability.BPF))
			}
			return nil
		},
	}
	files.Register(cmd, true)
	showOnlyKeys(cmd, "socket", "names.keep", "names.rate", "log.level", "log.format")
	cmd.Flags().BoolVar(&check, "check", false, "only check flags and configuration")
	return cmd
}

// wouldResolve asks the new program, which may know other keys than this one.
func wouldResolve(program string) error {
	if out, err := exec.Command(program, append(os.Args[1:], "--check")...).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(out))
	}
	return nil
}

// resolverSettings must agree with the lists of keys in doctor/stale.go.
func resolverSettings(cfg config.Config) resolver.Settings {
	s := resolver.Settings{
		Servers: cfg.NameServers(), Keep: cfg.Names.Keep, Rate: cfg.Names.Rate, Cluster: cfg.Kubernetes.Enabled(),
		Metadata: cfg.Metadata(), Pools: []netip.Prefix{cfg.ChildPool, cfg.TransitPool, cfg.ChildPool6},
		Private: cfg.PrivateRanges, NAT64: cfg.NAT64Prefixes, ClusterDomain: cfg.Kubernetes.ClusterDomain,
		Proxy: cfg.Proxy,
	}
	for _, pool := range cfg.PodPools {
		s.Pools = append(s.Pools, pool.Prefix, pool.Prefix6)
	}
	return s
}
