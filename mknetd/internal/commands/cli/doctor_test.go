package cli

import (
	"strings"
	"testing"

	"mknet/mknetd/internal/commands/subcmd"
	"mknet/tests/lab/suite"
)

// The doctor works without mknetd and with a wrong configuration.
func TestDoctor(t *testing.T) {
	suite.Root(t)
	flags := []string{"doctor", "--config", write(t, "egres: eth0\nsocket: /run/nobody.sock"), "--cni-conf-dir", t.TempDir()}
	status, out, errs := execute(t, Program{}, append(flags, "--check", "config,daemon")...)
	if status != subcmd.ExitDiffers ||
		!strings.Contains(out, "* the configuration is wrong") ||
		!strings.Contains(out, "/run/nobody.sock") ||
		!strings.Contains(out, "-> ") ||
		errs != "" {
		t.Errorf("status %d\n%s%s", status, out, errs)
	}
	status, out, _ = execute(t, Program{}, append(flags, "--check", "loopback")...)
	if status != subcmd.ExitDiffers || !strings.Contains(out, "* the configuration is wrong") {
		t.Errorf("a check that needs the configuration: status %d, %s", status, out)
	}
	status, _, errs = execute(t, Program{}, append(flags, "--check", "tea-leaves")...)
	if status != subcmd.ExitUsage || !strings.Contains(errs, "tea-leaves") {
		t.Errorf("an unknown check: status %d, %s", status, errs)
	}
}
