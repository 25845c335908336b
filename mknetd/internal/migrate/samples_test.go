package migrate

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/ipam"
	"mknet/mknetd/internal/optional/containers/store"
	"mknet/mknetd/internal/optional/containers/wanted"
	"mknet/mknetd/internal/policy/kept"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/sample"
)

// A check compares a file before and after the migration.
type check func(t *testing.T, before, after string)

// formats has each kind of stored file. A file of another kind fails the test.
var formats = map[string]check{
	"state/endpoints/*.json":             isWhole[endpoint.Endpoint],
	"state/addresses/*.json":             isWhole[ipam.Hold],
	"state/policies/accepted.json":       isWhole[[]acceptedDocument],
	"state/containers/*.member":          isWhole[wanted.Member],
	"state/containers/*.docker-endpoint": isWhole[wanted.Member],
	"state/containers/*.listed":          isWhole[wanted.Listed],
	"state/containers/*.list":            isWhole[wanted.ChangedList],
	"state/containers/*.override":        isWhole[wanted.Override],
	"state/containers/*.namesake":        isWhole[wanted.Bequest],
	"state/policies/*.edits":             isWhole[kept.Edits],
	"state/usage.json":                   isWhole[records.Usage],

	// Other tests read the values of these.
	"config.yaml":                       isUnchanged, // TestKeysOfTheFirstRelease
	"policy.d/*":                        isUnchanged, // TestStateOfEachRelease
	"state/state.db":                    isUnchanged, // TestStateOfEachRelease
	"backup.json":                       isUnchanged, // tests/node/docs
	"cache/*":                           isUnchanged, // mk-cni/internal/cache
	"deferred-del/*":                    isUnchanged, // internal/delqueue
	"state/containers/*.docker-network": isUnchanged, // optional/containers/docker
	"state/ipv6/forwarding.json":        isUnchanged, // host
	"state/bills.jsonl":                 isUnchanged, // TestFinalTotalsOfEachRelease
	"state/ports/published.json":        isUnchanged, // host
	"state/kubernetes/*":                isUnchanged, // optional/cluster
	"kubernetes/*":                      isUnchanged, // optional/cluster
	"mknet/*/*":                         isUnchanged, // internal/sandbox/layers
	"mknet/*/*/*":                       isUnchanged, // internal/sandbox/layers
}

func TestEachSampleOpensWholeAndConvertsOnce(t *testing.T) {
	sample.All(t, func(t *testing.T, dir string) {
		original := sample.Copy(t, filepath.Base(t.Name()))
		migrateAll(t, dir)
		for _, file := range filesIn(original) {
			checkOf(t, file)(t, filepath.Join(original, file), filepath.Join(dir, file))
		}
		first := describe(dir)
		migrateAll(t, dir)
		if second := describe(dir); second != first {
			t.Errorf("after the first start:\n%s\nafter the second:\n%s", first, second)
		}
	})
}

// migrateAll takes the steps of a start in the sample's own boot.
func migrateAll(t *testing.T, dir string) {
	cfg, err := config.Load(dir+"/config.yaml", false, nil)
	if err != nil {
		t.Fatal(err)
	}
	cfg.StateDir, cfg.PolicyDir = dir+"/state", dir+"/policy.d"
	bootID := "any"
	if exists(dir, "deferred-del") {
		bootID = bootOf(dir)
	} else if all, _ := records.Peek(cfg.StateDir); len(all) > 0 {
		bootID = all[0].Namespace.BootID
	}
	st, _, err := records.Open(cfg.StateDir, bootID)
	if err != nil {
		t.Fatal(err)
	}
	defer st.Close()
	if err := Files(cfg, st, bootID, quiet); err != nil || len(st.Damaged()) > 0 {
		t.Fatal(err, st.Damaged())
	}
	store.New(cfg.StateDir, quiet).Migrate(nil)
	// A fence that is left fails here.
	now := func() endpoint.Moment { return endpoint.Moment{BootID: bootID} }
	if _, err := ipam.Open(ipam.Options{Dir: must(st.Dir("addresses")), Now: now}); err != nil {
		t.Fatal(err)
	}
}

func checkOf(t *testing.T, file string) check {
	for pattern, c := range formats {
		if must(filepath.Match(pattern, file)) {
			return c
		}
	}
	t.Fatalf("%s is of no known kind: add it to formats", file)
	return nil
}

func filesIn(dir string) (files []string) {
	must(0, fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && path != "state/lock" {
			files = append(files, path)
		}
		return err
	}))
	return files
}

// describe changes if any file is written, even with the same content.
func describe(dir string) string {
	var text strings.Builder
	for _, file := range filesIn(dir) {
		info := must(os.Stat(filepath.Join(dir, file)))
		fmt.Fprintln(&text, file, info.Sys().(*syscall.Stat_t).Ino, info.Size(), info.ModTime())
	}
	return text.String()
}

func decoded[T any](path string) (value T) {
	must(0, json.Unmarshal(must(os.ReadFile(path)), &value))
	return value
}

func isWhole[T any](t *testing.T, before, after string) {
	sample.WantWhole(t, before, decoded[T](after))
}

func isUnchanged(t *testing.T, before, after string) {
	if !bytes.Equal(must(os.ReadFile(before)), must(os.ReadFile(after))) {
		t.Errorf("%s has changed", after)
	}
}

type acceptedDocument struct {
	File     string         `json:"file"`
	Document storedDocument `json:"document"`
}

type storedDocument struct{ policy.Object }

func (d *storedDocument) UnmarshalJSON(text []byte) (err error) {
	d.Object, err = policy.ParseStored(text)
	return err
}

func (d storedDocument) MarshalJSON() ([]byte, error) { return json.Marshal(d.Object) }

func TestFencesAreRemoved(t *testing.T) {
	dir := sample.Copy(t, "69219095-fences")
	fences := func() []string { return must(filepath.Glob(dir + "/state/addresses/*")) }
	if got := fences(); len(got) != 2 {
		t.Fatalf("the sample has %q, want two fences", got)
	}
	migrateAll(t, dir)
	if got := fences(); len(got) > 0 {
		t.Errorf("%q are left", got)
	}
}

// The file has each key of release 0.1 but those of TCP and transitPool, which keeps its old default.
func TestKeysOfTheFirstRelease(t *testing.T) {
	c := must(config.Load(sample.Copy(t, "c50ccfd-keys")+"/config.yaml", true, nil))
	got := strings.Fields(fmt.Sprintln(c.Socket, c.SocketGroup, c.StateDir, c.PolicyDir, c.ChildPool, c.TransitPool,
		c.PodPools[0].Prefix, c.PodPools[0].Gateway, c.PodPools[1].Gateway, c.PodPools[1].Namespaces, c.Egress,
		c.MTU, c.Resolver.Nameservers, c.Resolver.Search, c.MetadataAddresses, c.HostAccess, c.PodAccess,
		c.NodeProbes, c.ConnectionLimit, c.Quarantine, c.ShimGrace, c.AuditInterval, c.MetricsAddress, c.IPTables(),
		c.Log.Level, c.Log.Format))
	want := strings.Fields(`/run/mknetd.sock root /srv/mknet /srv/mknet/policy.d 172.16.0.0/12 100.64.0.0/12
		10.91.0.0/24 10.91.0.1 10.92.0.254 [shop] eth1
		1400 [198.51.100.1] [example.org] [192.0.2.254] allow allow
		allow 5000 45s 7s 1m30s 127.0.0.1:9500 iptables-legacy
		DEBUG json`)
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}
