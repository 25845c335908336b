//go:build twokernel

package twokernel

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	labsites "mknet/tests/lab/sites"
)

// One child uses all proxies, because each boot is slow. So each proxy gets a port of its own.
func TestJobsUnderProxiesOnTheHost(t *testing.T) {
	h := withJob(t, "run --child")
	start := func(name, script string, port int) {
		h.write(name+"/start", "set -- $PWD/"+name+"\n"+strings.ReplaceAll(script, "$0", "$1"))
		h.do(fmt.Sprintf("sh -e %[1]s/start &> %[1]s.log &", name))
		h.await(fmt.Sprint("ss -Hltn sport = ", port), "LISTEN")
	}
	start("parent", labsites.NTLMSquid, labsites.HostProxyPort+1)
	var proxies []string
	for i, name := range slices.Sorted(maps.Keys(labsites.HostProxies)) {
		port := 8081 + i
		usual := strconv.Itoa(labsites.HostProxyPort)
		start(name, strings.ReplaceAll(labsites.HostProxies[name], usual, strconv.Itoa(port)), port)
		proxies = append(proxies, fmt.Sprint(hostAddr, ":", port))
	}
	h.do("echo 'proxy: [" + strings.Join(proxies, ", ") + "]' >> /etc/mknetd/config.yaml")
	h.upgrade()

	script := `job --allow example.org -- sh -c 'for proxy; do
		curl -sS --noproxy "" -x $proxy --cacert ca.pem https://example.org
		curl -s --noproxy "" -x $proxy -w "%{http_connect}\n" https://example.com
	done; true' sh ` + strings.Join(proxies, " ") + " 2> err"
	h.play(t, script, strings.TrimSpace(strings.Repeat("the page of the site\n403\n", len(proxies))))
}
