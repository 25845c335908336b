package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"mknet/mknetd/internal/commands/subcmd"
	"mknet/spec/api"
	"mknet/spec/client"
)

const readyHelp = `Ready succeeds if mknetd accepts new endpoints and, in Kubernetes, has joined the
cluster. It fails while endpoints have listed names, and none of these can resolve,
and until the checks for the key proxy are in force. It is the readiness probe of
mknet's pods, so a rollout stops at the first node where it fails.

Exit status: 0 ready; 1 not ready; 2 wrong arguments, or no permission; 3 mknetd
does not answer; 4 mknetd refused.`

func (p *Program) readyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "ready", Short: "succeed if mknetd works, for probes and scripts", Args: cobra.NoArgs, Long: readyHelp,
	}
	return asking(cmd, func(cmd *cobra.Command, c *client.Client, _ []string) error {
		health, err := c.Health(cmd.Context())
		if err != nil {
			return err
		}
		var reasons []string
		for _, cause := range health.Causes {
			if cause.Blocks || cause.Code == api.CauseNotJoined || cause.Code == api.CauseProxyClosed {
				reasons = append(reasons, cause.Message)
			}
		}
		if health.NamesFail != "" {
			reasons = append(reasons, "no listed name resolves: "+health.NamesFail)
		}
		if len(reasons) > 0 {
			return subcmd.Exit(subcmd.ExitDiffers, errors.New("not ready: "+strings.Join(reasons, "; ")))
		}
		_, err = fmt.Fprintln(p.Stdout, "ready")
		return err
	})
}
