package doctor

import (
	"cmp"
	"context"

	"mknet/internal/child/preset"
	"mknet/internal/linux/kvm"
	"mknet/internal/text/cure"
)

// checkRunChild names each part that `mknetd run --child` would miss, and a file server that is too old.
func checkRunChild(_ context.Context, n *Input) (found []Finding) {
	for _, err := range preset.CheckHost() {
		what, hint := cure.Split(err.Error())
		found = append(found, finding("missing-part",
			"run --child cannot start: "+what,
			cmp.Or(hint, "install that part; docs/run-child.md lists the needs of a child"+n.thenCheck())))
	}
	if err := preset.CheckMmap(); err != nil {
		what, hint := cure.Split(err.Error())
		found = append(found, finding("no-mmap", "run --child works, but "+what, hint))
	}
	return found
}

// checkKVM reports that children are emulated. It is a check of its own, because such children still work.
func checkKVM(_ context.Context, n *Input) []Finding {
	err := kvm.Check()
	if err == nil {
		return nil
	}
	return one("run --child must emulate its child, which is many times slower than KVM: "+err.Error(),
		"turn on virtualization in the firmware, and stop other hypervisors. A virtual machine needs nested "+
			"virtualization, and a container needs the device "+kvm.Device+n.thenCheck())
}
