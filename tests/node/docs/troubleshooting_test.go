package docs

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

// TestTroubleshooting runs the blocks of the page, and each command of the table for ip and iptables,
// on a host with the child "web".
func TestTroubleshooting(t *testing.T) {
	const page, reference = "../../../docs/troubleshooting.md", "../../../docs/reference/diagnosis.md"
	netlab.Clean(t)
	netlab.Uplink(t, 1500)
	install(t)
	ns := netlab.New(t)
	const cni = `echo '{"cniVersion": "1.0.0", "name": "kernels", "type": "mk-cni"}' |
		CNI_COMMAND=$0 CNI_CONTAINERID=web CNI_NETNS=$1 CNI_IFNAME=eth0 CNI_PATH=/opt/cni/bin /opt/cni/bin/mk-cni`
	netlab.Shell(t, cni, "ADD", ns.Path())
	defer netlab.Shell(t, cni, "DEL", ns.Path())

	out := netlab.Run(t, "bash", "-euo", "pipefail", "-c", Blocks(t, page, "", "sh"))
	netlab.Contains(t, out, "-A MKNET-TO ", "-A MKNET-MASQUERADE ")

	// What the last column promises, row by row.
	shows := []string{
		`mkv\w+@.* mtu 1500 .* group \d+`,
		regexp.QuoteMeta(ns.Path()),
		`(?s)mkhost0@.*eth0: <.*POINTOPOINT`,
		`(?s)inet 198\.19\..*inet 172\.30\.0\.1/30 .*eth0`,
		`^172\.30\.0\.2 via 198\.19\.\S+ dev mkv`,
		`to 172\.30\.0\.0/\d+ lookup main`,
		`(?s)default via .*172\.30\.0\.0/30 dev eth0`,
		`iif eth0 lookup 7300`,
		`-s 172\.30\.0\.2/32 .*-g MKNET-MASQUERADE`,
		`-j MASQUERADE`,
		`^-P FORWARD \w+\n-A FORWARD -m devgroup .*not the verdict.*(\n-A FORWARD -m devgroup .*){2}\n?$`,
		`-i mkv\w+ .*-g MK-`,
		`verdict: a child accepts .*-j DROP`,
		`! -s 172\.30\.0\.2/32 .*-j DROP\n.*-g MKNET-PASS`,
		`(?s)169\.254\.169\.254 .*-j REJECT.*not the verdict.*-j ACCEPT`,
		`-o ` + netlab.UplinkName + ` -j RETURN\n.*verdict: .*-j DROP`,
	}
	text, err := os.ReadFile(reference)
	netlab.Must(t, err)
	_, table, _ := strings.Cut(string(text), "| command | shows |")
	table, _, _ = strings.Cut(table, "\n\n")
	rows := strings.Split(table, "\n")[2:]
	if len(rows) != len(shows) {
		t.Fatalf("the table has %d rows, and the test knows %d", len(rows), len(shows))
	}
	variables := Blocks(t, reference, "", "sh")
	for i, row := range rows {
		command := strings.Trim(strings.Split(row, "|")[1], " `")
		out := netlab.Output(t, "bash", "-euc", variables+command)
		if !regexp.MustCompile(shows[i]).MatchString(out) {
			t.Errorf("%s does not show %s:\n%s", command, shows[i], out)
		}
	}
}
