//go:build twokernel

package main

// smallNeighbourTable is an eighth of the default, so that an emulated processor can fill it.
// Only a kernel's first namespace has these sysctls.
const smallNeighbourTable = "(cd /proc/sys/net/ipv6/neigh/default && echo 16 >gc_thresh1 && echo 64 >gc_thresh2 && echo 128 >gc_thresh3)"

// scans sends from a pod to more addresses of the uplink's /64 than the table has places.
func (d *demo) scans(pod *machine, id string) {
	host := d.primary
	d.do(host, "mknetd policy remove "+id)
	d.do(pod, `bash -c 'for i in {1..400}; do echo >/dev/udp/`+internetAddr6+`:$i/9; done'`)
	// The kernel counts for each processor; the last column is table_fulls.
	d.step("a scan has not filled the table of neighbours", host, `awk 'NR > 1 && $NF !~ /^0+$/ { exit 1 }' /proc/net/stat/ndisc_cache`, expect{})
	d.step("doctor names the pod", host, "mknetd doctor --check neighbours", expect{status: 1, has: []string{"its share of the IPv6 table"}})
}
