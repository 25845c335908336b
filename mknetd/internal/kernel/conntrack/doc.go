// Package conntrack counts and removes conntrack entries of an endpoint's address. An
// old entry would redirect packets of the address's next endpoint (CNI plugins issue
// 123).
//
// To delete them, the kernel walks the table of the whole machine. ADD skips that walk if the
// address has had no entry since the last survey of the table (sightings.go). A survey runs at
// the start, after every 16 ADDs with a walk, and if 1,024 freed addresses await their reuse.
//
// For a reused address, the walk of its DEL serves the ADD too (watches.go), unless:
//
//   - the address has opened a flow since the DEL began, or has received more than 64;
//   - one of its new flows is in a zone other than 0, or is not TCP, UDP or ICMP;
//   - all watched addresses together got more than 1,024 flows before the next DEL or reuse;
//   - the link was gone before the DEL, or a program was using NFQUEUE;
//   - a survey has ended the watch, and the address had an entry then or later.
//
// Every ADD walks the table if:
//
//   - the kernel is older than Linux 6.4, or lacks BTF or CONFIG_NETFILTER_BPF_LINK;
//   - the kernel runs with nohz_full, and the address has no watch;
//   - a program such as conntrackd, or probe.go, has inserted an entry since the last survey or
//     the watch's walk;
//   - openvswitch, act_ct or nf_conntrack_bridge is loaded or built in.
package conntrack
