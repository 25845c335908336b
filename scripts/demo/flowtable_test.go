//go:build twokernel

package main

// flowtable is here because many kernels of test machines have no flowtables.
func (d *demo) flowtable(podLink string) {
	const doctor = "mknetd doctor --check flowtables"
	add := func(link string) {
		d.do(d.primary, "nft 'add table inet fast; add flowtable inet fast f { hook ingress priority 0; devices = { "+link+" }; }'")
	}
	add("up0")
	d.step("doctor accepts a flowtable without endpoints", d.primary, doctor, prints("nothing is wrong"))
	add(podLink)
	d.step("doctor names one with a pod's link", d.primary, doctor, expect{status: 1, has: []string{podLink, "flowtable f of the nftables table fast"}})
	d.do(d.primary, "nft delete table inet fast")
}
