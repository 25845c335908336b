package cli

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

func textOfFile(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	netlab.Must(t, err)
	return string(data)
}

// testLearning is a part of TestRunLeadsToItsCure, which has the node.
func testLearning(t *testing.T, r runner) {
	t.Run("a list grows", func(t *testing.T) {
		const old = "# ours\r\nunused.example.com, a.example.com"
		const job = "curl -sS https://a.example.com https://b.example.com && : </dev/tcp/db.example.com/5432"
		list := netlab.WriteFile(t, old)
		out, _ := r.want(t, 0, "-f", "", "--learn-into", list, "bash", "-c", job)
		netlab.Contains(t, out, "this is b.example.com")
		if got := textOfFile(t, list); got != old+"\r\nb.example.com\r\ndb.example.com:5432\r\n" {
			t.Errorf("the list is %q", got)
		}
		r.want(t, 0, "--fail-on-denial", "-f", list, "bash", "-c", job)
	})
	t.Run("a policy grows", func(t *testing.T) {
		first, _ := r.want(t, 0, "--learn", "curl", "-sS", "https://n1.example.com")
		edited := netlab.WriteFile(t, first+"n2.example.com # by hand\n!n4.example.com\n")
		second, _ := r.want(t, 0, "--learn", "-f", edited, "curl", "-sS", "https://n3.example.com")
		netlab.Contains(t, second, `deny: ["n4.example.com"]`)
		r.want(t, 0, "--fail-on-denial", "-f", netlab.WriteFile(t, second), "curl", "-sS", "https://n[1-3].example.com")
	})
	t.Run("mistakes cost no job", func(t *testing.T) {
		list := netlab.WriteFile(t, "a.example.com\n")
		for want, flags := range map[string][]string{
			"has a policy":    {"--learn-into", netlab.WriteFile(t, "egressDefault: reject\n")},
			"would overwrite": {"--learn-into", list, "--report", list},
			"choose one":      {"--learn-into", list, "--learn"},
			"line 3":          {"-f", netlab.WriteFile(t, "egressDefault: reject\na.example.com\nb.example.com:0\n")},
		} {
			out, messages := r.want(t, 125, append(flags, "echo", "ran")...)
			if out != "" || !strings.Contains(messages, want) {
				t.Errorf("%q: want %q, got\n%s%s", flags, want, out, messages)
			}
		}
	})
	t.Run("an editor replaces the list", func(t *testing.T) {
		list := t.TempDir() + "/list"
		cmd, in, _ := r.begin(t, "curl -sS https://a.example.com; cat", "--learn-into", list, "--report", list+".json")
		if early := textOfFile(t, list+".json"); !strings.HasPrefix(early, "No report") {
			t.Errorf("a killed run would leave the report %q", early)
		}
		netlab.Must(t, os.Rename(list, list+"~"))
		in.Close()
		if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 125 {
			t.Errorf("the list is gone, and run ends with %v", err)
		}
	})
	t.Run("audit overrules a file", func(t *testing.T) {
		file := netlab.WriteFile(t, "egressDefault: reject\na.example.com\n")
		out, messages := r.want(t, 0, "--audit", "-f", file, "curl", "-sS", "https://{a,b}.example.com")
		netlab.Contains(t, out, "this is b.example.com")
		if cure := lastFlag(t, messages)[1]; cure != "b.example.com" {
			t.Errorf("the cure is %s:\n%s", cure, messages)
		}
	})
}

// testKnownDenials is a part of TestRunLeadsToItsCure. All its sites share one address.
func testKnownDenials(t *testing.T, r runner) {
	const byName = "curl -sS https://a.example.com; getent ahostsv6 b.example.com; curl -ks https://x.t.example.com; "
	const byNeighbour = "for f in 4 6; do curl -s$f --connect-to ::a.example.com: https://b.example.com; done; "
	dir := t.TempDir()
	for flag, job := range map[string]string{
		"--allow=a.example.com":         byName + byNeighbour,
		"--allow=*.example.com":         byName + byNeighbour,
		"--audit":                       byName,
		"--learn-into=" + dir + "/list": byName,
	} {
		out, messages := r.want(t, 0, flag, "--allow", "a.example.com", "--deny", "b.example.com,*.t.example.com",
			"--fail-on-denial", "--report", dir+"/report", "sh", "-c", job+"true")
		listed := strings.Contains(messages, "b.example") || strings.Contains(messages, "t.example")
		if out != "this is a.example.com\n" || listed {
			t.Errorf("%s:\n%s%s", flag, out, messages)
		}
		type row struct{ Verdict, Name string }
		var report struct{ KnownDenials, Allowed []row }
		netlab.Must(t, json.Unmarshal([]byte(textOfFile(t, dir+"/report")), &report))
		known := []row{{"deny", "b.example.com"}, {"deny", "x.t.example.com"}}
		if !slices.Equal(report.KnownDenials, known) || slices.Contains(report.Allowed, row{"allow", "b.example.com"}) {
			t.Errorf("%s: the report has %+v", flag, report)
		}
	}
	if got := textOfFile(t, dir+"/list"); got != "a.example.com\n" {
		t.Errorf("the learned list is %q", got)
	}
	r.want(t, 123, "--deny", "b.example.com", "--fail-on-denial", "sh", "-c", byName+"true")
}
