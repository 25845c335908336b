package policy

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
	"mknet/spec/api"
)

func TestHostsAreParsedOnceForEachChange(t *testing.T) {
	cache := hostsCache{path: t.TempDir() + "/hosts"}
	entries, err := allowlist.ReadWords([]string{"db.test", "*.test"})
	if err != nil {
		t.Fatal(err)
	}
	l := lists.List{Part: lists.Part{Mode: api.ListAudit, Entries: entries}}
	compile := func() string { return string(lists.Compile(l, lists.HostEnv{Hosts: cache.current()}).PolicyText()) }
	var adverts strings.Builder
	for i := range 10_000 {
		fmt.Fprintf(&adverts, "0.0.0.0 ad%d.test\n", i)
	}
	for i, rest := range []string{"", "", "", adverts.String()} { // the first versions have one size
		address := fmt.Sprint("192.0.2.", i+1)
		if err := os.WriteFile(cache.path, []byte(address+" db.test\n"+rest), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := compile(); !strings.Contains(got, address) {
			t.Errorf("got %s, want %s", got, address)
		}
	}
	if allocations := testing.AllocsPerRun(3, func() { compile() }); allocations > 1000 {
		t.Errorf("a compilation makes %.0f allocations, so it depends on the size of the file", allocations)
	}
	if err := os.Remove(cache.path); err != nil || strings.Contains(compile(), "address") {
		t.Errorf("without the file: got %s, %v", compile(), err)
	}
}
