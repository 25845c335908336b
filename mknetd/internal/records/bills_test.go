package records

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func TestBillsKeepTheLast(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "state")
	path := filepath.Join(dir, billsFile)
	var s *Store
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	reopen := func() {
		if s != nil {
			s.Close()
		}
		var err error
		s, _, err = Open(dir, "boot")
		must(err)
	}
	reopen()
	defer func() { s.Close() }()
	slot := endpoint.Attachment{Network: "vms", ContainerID: "slot", IfName: "eth0"}
	var kept []Bill
	keep := func(count int) {
		for range count {
			kept = append(kept, Bill{endpoint.NewGeneration(), slot, api.Traffic{SentBytes: uint64(len(kept))}})
		}
		for some := range slices.Chunk(kept[len(kept)-count:], 64) { // each call waits for the disk
			must(s.Bills().Keep(some...))
		}
	}
	compare := func(when string) {
		t.Helper()
		reopen()
		first := max(len(kept)-maxBills, 0)
		for _, i := range []int{max(first-1, 0), first, len(kept) - 2, len(kept) - 1} {
			got, found := s.Bills().Find(api.Selector{Generation: kept[i].Generation})
			if found != (i >= first) || found && got != kept[i] {
				t.Errorf("%s: bill %d of %d is %+v, found: %t", when, i, len(kept), got, found)
			}
		}
		if got, _ := s.Bills().Find(api.Selector{Attachment: slot}); got != kept[len(kept)-1] {
			t.Errorf("%s: the attachment has the bill %+v, want its latest", when, got)
		}
	}
	keep(3)
	must(s.Bills().Keep(Bill{Generation: kept[2].Generation}))
	compare("after a second bill of one generation")

	text, err := os.ReadFile(path)
	must(err)
	must(os.WriteFile(path, append(text, `{"generation":"01`...), 0o600))
	reopen()
	keep(1)
	compare("after a torn line")

	must(os.RemoveAll(dir))
	_, err = s.RestoreAll()
	must(err)
	compare("after the loss of the directory")

	keep(maxBills)
	compare("beyond the limit")
	keep(maxBills)
	compare("after a rewrite")
	if stored := len(s.bills.all); stored > 2*maxBills {
		t.Errorf("the file has %d bills", stored)
	}
	other := endpoint.Attachment{Network: "vms", ContainerID: "other", IfName: "eth0"}
	latest := kept[len(kept)-1].Generation
	for _, sel := range []api.Selector{{}, {Attachment: other}, {Generation: latest, Attachment: other}} {
		if got, found := s.Bills().Find(sel); found {
			t.Errorf("%+v finds %+v", sel, got)
		}
	}
}
