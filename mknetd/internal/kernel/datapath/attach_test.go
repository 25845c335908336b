package datapath

import (
	"testing"

	"mknet/tests/lab/netlab"
)

func TestAttachLeavesNothingToRepair(t *testing.T) {
	cases := map[string]func(t *testing.T, d *Datapath, link string) (index uint32){
		"new link":      indexOf,
		"unknown index": func(*testing.T, *Datapath, string) uint32 { return 0 },
		"another program was faster": func(t *testing.T, d *Datapath, link string) uint32 {
			netlab.Run(t, "tc", "qdisc", "add", "dev", link, "clsact")
			addForeignFilter(t, d, link, ingress, FilterPriority, 1, foreignProgram(t))
			return indexOf(t, d, link)
		},
	}
	netlab.Clean(t)
	d := open(t, Config{})
	for name, prepare := range cases {
		t.Run(name, func(t *testing.T) {
			p := &livePod{Endpoint: pod("10.9.0.10", 1500), ns: netlab.New(t), d: d}
			p.addLink(t)
			defer p.remove(t)
			if err := d.Attach(p.Endpoint, int(prepare(t, d, p.HostLink))); err != nil {
				t.Fatal(err)
			}
			if faults, err := d.Check(p.Endpoint); len(faults) > 0 || err != nil {
				t.Errorf("faults %v, error %v", faults, err)
			}
		})
	}
}
