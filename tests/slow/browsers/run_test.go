package browsers

import (
	"os"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/sites"
)

// Chromium has its own sandbox here, inside that of mknetd run.
func TestBrowsersUnderRun(t *testing.T) {
	c := sites.New(t)
	sites.Serve(t, c.Internet, 443, nil)
	const home, nobody = "/run/home", 65534
	netlab.Must(t, os.Mkdir(home, 0o700))
	defer os.RemoveAll(home)
	netlab.Must(t, os.Chown(home, nobody, nobody))
	for _, command := range [][]string{
		{"node", "-e", script, "4", "a.ok.test", "443"},
		{"chromium", "--headless", "--disable-gpu", "--no-proxy-server", "--ignore-certificate-errors", "--dump-dom", "https://a.ok.test"},
	} {
		run := []string{"run", "--config", c.Config, "--allow", "a.ok.test", "env", "-C", home, "HOME=" + home, "TMPDIR=" + home}
		netlab.Contains(t, netlab.Run(t, c.Daemon, append(run, command...)...), "site a.ok.test")
	}
}
