package forwarder

import (
	"sync/atomic"
	"testing"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
)

// The first query leaves an idle socket, by which the second is asked briefly.
func TestQueryOutlastsTheBriefWait(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		serve func(attempt int32, r *dns.Message) bool
		want  string
	}{
		"late":    {func(attempt int32, _ *dns.Message) bool { time.Sleep(2 * tickTime); return attempt == 1 }, "192.0.2.1"},
		"lost":    {func(attempt int32, _ *dns.Message) bool { return attempt == 2 }, "192.0.2.1"},
		"refused": {func(_ int32, r *dns.Message) bool { r.RCode, r.Answers = dns.RCodeRefused, nil; return true }, "192.0.2.9"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var attempts atomic.Int32
			conn := connect(t, "udp", func(q, r *dns.Message) bool {
				return everyName(q, r) && (netlab.DNSName(q) != "slow.split.test" || c.serve(attempts.Add(1), r))
			}, public)
			gets(t, conn, "first.test", "192.0.2.1")
			gets(t, conn, "slow.split.test", c.want)
		})
	}
}
