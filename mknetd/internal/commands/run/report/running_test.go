package report

import (
	"fmt"
	"strings"
	"testing"

	"mknet/mknetd/internal/flows/advice"
	"mknet/spec/allowlist"
	"mknet/spec/api"
)

func TestRunningUnderAFlood(t *testing.T) {
	r := Running{Job: Job{Workload: advice.Workload{Name: "agent"}}}
	ask := func(verdict, name string) {
		r.Add([]api.Flow{query(verdict, "A", name)})
	}
	ask(api.FlowDenied, "early.example.org")
	for i := range 3 * maxFlows {
		ask(api.FlowDenied, "retry.example.org")
		ask(api.FlowAllowed, fmt.Sprintf("n%d.example.net", i))
	}
	if text := r.Text(); !strings.HasSuffix(text, "mknetd policy allow agent early.example.org retry.example.org\n") {
		t.Errorf("retries and allowed names have displaced a denial:\n%s", text)
	}
	for i := range 3 * maxFlows {
		ask(api.FlowDenied, fmt.Sprintf("n%d.example.org", i))
	}
	ask(api.FlowDenied, "$(reboot).example.org")
	ask(api.FlowDenied, "z.example.org")
	text := r.Text()
	_, cure, _ := strings.Cut(text, "mknetd policy allow")
	if !strings.HasSuffix(cure, " z.example.org\n") || strings.Contains(cure, "reboot") {
		t.Errorf("the cure is %s", cure)
	}
	if len(text) > 8<<10 || len(r.Flows) > maxFlows {
		t.Errorf("%d bytes of text, from %d records", len(text), len(r.Flows))
	}
}

func TestRunningAsksOnlyForWhatIsMissing(t *testing.T) {
	deny, err := allowlist.ReadWords([]string{"!known.example.org"})
	if err != nil {
		t.Fatal(err)
	}
	r := Running{Job: Job{Workload: advice.Workload{Name: "agent", Deny: deny.Denials}}}
	for _, step := range [][2]string{
		{api.FlowDenied, "cured"},
		{api.FlowAllowed, "cured"},
		{api.FlowAllowed, "revoked"},
		{api.FlowDenied, "revoked"},
		{api.FlowDenied, "known"},
	} {
		r.Add([]api.Flow{query(step[0], "A", step[1]+".example.org")})
	}
	missing, known, _ := strings.Cut(r.Text(), "on purpose")
	if !strings.Contains(missing, "allow agent revoked.example.org\n") || !strings.Contains(known, "known.example.org") {
		t.Error(r.Text())
	}
}
