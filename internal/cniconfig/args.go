package cniconfig

import (
	"cmp"
	"errors"
	"net"
	"net/netip"
	"strings"

	"github.com/containernetworking/cni/pkg/types"

	"mknet/spec/endpoint"
)

// Args is CNI_ARGS: KEY=VALUE pairs with semicolons between, in any order. The last one
// counts if a key is there twice, as in the reference library.
type Args struct {
	Pod              endpoint.Pod
	InfraContainerID string
	MAC              net.HardwareAddr // nil: any
	IP, IP6          netip.Addr       // zero: any
	Gateway          string           // for an IPAM plugin (static), which reads it itself
	tap              tapArgs
}

// maxNameBytes is the length of the longest DNS name (RFC 1123).
const maxNameBytes = 253

// ParseArgs reads CNI_ARGS. Unknown keys are problems, unless IgnoreUnknown is true
// anywhere in the list.
func ParseArgs(s string) (Args, []Problem) {
	var a Args
	p := &parser{}
	fault := func(key, value, reason string) {
		p.add(types.ErrInvalidEnvironmentVariables, strings.TrimSpace("CNI_ARGS "+key), value, "%s", reason)
	}
	// Records, logs and tables show these values.
	words := map[string]*string{
		"K8S_POD_NAMESPACE": &a.Pod.Namespace, "K8S_POD_NAME": &a.Pod.Name, "K8S_POD_UID": &a.Pod.UID,
		"K8S_POD_INFRA_CONTAINER_ID": &a.InfraContainerID, "GATEWAY": &a.Gateway,
		"TC_REDIRECT_TAP_NAME": &a.tap.name, "TC_REDIRECT_TAP_UID": &a.tap.uid, "TC_REDIRECT_TAP_GID": &a.tap.gid,
		"NERDCTL_CNI_DHCP_HOSTNAME": &a.Pod.Name, // the only name that nerdctl gives
	}
	var job endpoint.Pod
	var unknown []string
	ignoreUnknown := false
	for pair := range strings.SplitSeq(s, ";") {
		if pair == "" {
			continue
		}
		key, value, ok := strings.Cut(pair, "=")
		var err error
		switch {
		case !ok:
			fault("", pair, "must be KEY=VALUE pairs with semicolons between")
		case words[key] != nil:
			if len(value) > maxNameBytes || strings.ContainsFunc(value, func(r rune) bool { return r <= ' ' || r > '~' }) {
				fault(key, value, "must be at most 253 printable characters")
				continue
			}
			*words[key] = value
		case key == "NOMAD_NAMESPACE":
			job.Namespace = nomadName(value)
		case key == "NOMAD_JOB_ID":
			job.Name = nomadName(value)
		case strings.HasPrefix(key, "NOMAD_"):
		case strings.HasPrefix(key, "TC_REDIRECT_TAP_"): // for the plugin tc-redirect-tap behind mk-cni
		case plain(key) == "egressdefault", plain(key) == "policy" && mentionsRules(value):
			fault(key, value, misplaced)
		case isAllowList(key, value):
			fault(key, value, misplacedList)
		case key == "MAC":
			a.MAC, err = parseMAC(value)
		case key == "IP":
			a.IP, a.IP6, err = parseIPs(value)
		case key == "IgnoreUnknown":
			switch strings.ToLower(value) {
			case "1", "true":
				ignoreUnknown = true
			case "0", "false":
				ignoreUnknown = false
			default:
				fault(key, value, "must be true, false, 1 or 0")
			}
		default:
			unknown = append(unknown, pair)
		}
		if err != nil {
			fault(key, value, err.Error())
		}
	}
	a.Pod.Namespace, a.Pod.Name = cmp.Or(a.Pod.Namespace, job.Namespace), cmp.Or(a.Pod.Name, job.Name)
	if ignoreUnknown {
		a.Gateway, unknown = "", nil
	}
	for _, pair := range unknown {
		fault("", pair, "mk-cni does not know this key; add IgnoreUnknown=1 to have it ignored")
	}
	return a, p.problems
}

// parseIPs reads one address, or one of each family with a comma between, like the plugin static.
func parseIPs(list string) (ip4, ip6 netip.Addr, _ error) {
	for text := range strings.SplitSeq(list, ",") {
		switch ip, err := parseIP(text); {
		case err != nil:
			return ip4, ip6, err
		case ip.Is4() && !ip4.IsValid():
			ip4 = ip
		case ip.Is6() && !ip6.IsValid():
			ip6 = ip
		default:
			return ip4, ip6, errors.New("must have at most one address of each family")
		}
	}
	return ip4, ip6, nil
}

// Problems returns the arguments that an endpoint of this configuration cannot have.
func (a Args) Problems(c Config) []Problem {
	p := &parser{}
	if a.Gateway != "" && !c.Delegates() {
		p.add(types.ErrInvalidEnvironmentVariables, "CNI_ARGS GATEWAY", a.Gateway, "is for an IPAM plugin and none is configured")
	}
	if a.MAC != nil {
		p.checkMAC("CNI_ARGS MAC", types.ErrInvalidEnvironmentVariables, c.Mode, a.MAC)
	}
	return p.problems
}
