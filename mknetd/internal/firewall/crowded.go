package firewall

import "math/bits"

// crowdedRules give random source ports to flows towards a busy server port. Kept ports
// would fill a solid block, 32768 to 60999 from one pod, and the kernel's search for a free
// port often fails in such a block. TCP has the lower rate, because its connections add up
// for days.
//
// hashlimit drops packets if its table is full. So the key is only the port, and all fit.
func crowdedRules() []string {
	rule := func(protocol, rate string) string {
		return "-p " + protocol + " -m hashlimit --hashlimit-above " + rate + " --hashlimit-burst 1000 --hashlimit-mode dstport --hashlimit-name mknet-" + protocol +
			" --hashlimit-htable-size 16384 --hashlimit-htable-max 131072 --hashlimit-htable-gcinterval 30000 --hashlimit-htable-expire 600000 -j " + randomChain
	}
	return []string{rule("tcp", "1/min"), rule("udp", "20/sec")}
}

// evenSpans cuts spans into parts that the kernel fills evenly. It takes 16 random bits
// modulo the size (net/netfilter/nf_nat_core.c), so of 55,536 ports it would choose the first
// 10,000 twice as often. Powers of two have no such bias, and small parts have little.
func evenSpans(spans []span) (parts []span) {
	const smallest = 2048 // chance alone would fill a smaller part early
	for _, s := range spans {
		for s.size() > 2*smallest && bits.OnesCount(uint(s.size())) > 1 {
			size := 1 << (bits.Len(uint(s.size()-smallest)) - 1)
			parts = append(parts, span{s.first, s.first + size - 1})
			s.first += size
		}
		parts = append(parts, s)
	}
	return parts
}

// NATPorts returns how many flows of an IP protocol all endpoints together can have to one
// server. It does not wait for a change of rules.
func (f *Firewall) NATPorts(protocol uint8) int {
	if counts := f.natPorts.Load(); counts != nil && protocolNames[protocol] != "" {
		return (*counts)[protocolNames[protocol]]
	}
	return span{firstNATPort, lastPort}.size()
}

func (f *Firewall) countNATPorts() {
	counts := map[string]int{}
	for _, protocol := range protocols {
		for _, s := range natSpans(f.taken(protocol)) {
			counts[protocol] += s.size()
		}
	}
	f.natPorts.Store(&counts)
}
