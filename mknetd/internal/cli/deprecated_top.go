package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

// Indices of a topRow's totals and rates.
const (
	sentPackets = iota
	sentBytes
	receivedPackets
	receivedBytes
)

// topRow has the counters of an endpoint at one moment.
type topRow struct {
	ep     endpoint.Endpoint
	at     time.Time // zero: it has no counters
	totals [4]uint64
	rates  [4]float64 // per second
	drops  uint64
	rtt    time.Duration
}

func byRates(i, j int) func(a, b topRow) int {
	return func(a, b topRow) int { return cmp.Compare(b.rates[i]+b.rates[j], a.rates[i]+a.rates[j]) }
}

var topOrders = map[string]func(a, b topRow) int{
	"bytes":   byRates(sentBytes, receivedBytes),
	"packets": byRates(sentPackets, receivedPackets),
	"drops":   func(a, b topRow) int { return cmp.Compare(b.drops, a.drops) },
	"rtt":     func(a, b topRow) int { return cmp.Compare(b.rtt, a.rtt) },
	"state":   func(a, b topRow) int { return cmp.Compare(stateText(a.ep), stateText(b.ep)) },
	"name":    func(a, b topRow) int { return cmp.Compare(a.ep.Attachment.String(), b.ep.Attachment.String()) },
}

func (p *Program) topCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "top", Short: "show the endpoints' rates; use the metrics instead", Args: cobra.NoArgs}
	order := cmd.Flags().String("sort", "bytes", "bytes, packets, drops, rtt, state or name")
	interval := cmd.Flags().Duration("interval", 2*time.Second, "time between two pages")
	pages := cmd.Flags().Int("pages", 0, "end after this many pages (0: never)")
	limit := cmd.Flags().Int("limit", 40, "endpoints on a page (0: all)")
	return asking(cmd, func(cmd *cobra.Command, c *client.Client, _ []string) error {
		if topOrders[*order] == nil || *interval < 100*time.Millisecond {
			return errors.New("--sort must be bytes, packets, drops, rtt, state or name, and --interval at least 100ms")
		}
		var before map[endpoint.Generation]topRow
		for page := 1; ; page++ {
			list, err := c.Endpoints(cmd.Context(), specapi.Filter{})
			if err != nil {
				return err
			}
			rows, now := make([]topRow, len(list)), map[endpoint.Generation]topRow{}
			for i, ep := range list {
				counters, err := c.Counters(cmd.Context(), ep.Generation)
				if err != nil && specapi.CodeOf(err) != specapi.NotFound {
					return err
				}
				rows[i] = before[ep.Generation].next(ep, counters)
				now[ep.Generation] = rows[i]
			}
			before = now
			slices.SortStableFunc(rows, topOrders[*order])
			if *pages != 1 && columns(p.Stdout) > 0 {
				fmt.Fprint(p.Stdout, "\x1b[H\x1b[J") // clear the screen
			}
			if err := p.print("table", nil, func(w io.Writer) { showTop(w, rows, *limit) }); err != nil || page == *pages {
				return err
			}
			time.Sleep(*interval)
		}
	})
}

// next returns the row with new counters. The first rates are averages since the ADD.
func (r topRow) next(ep endpoint.Endpoint, reply specapi.CountersReply) topRow {
	c := reply.Counters
	now := topRow{ep: ep, at: reply.ReportedAt, totals: [4]uint64{c.RxPackets, c.RxBytes, c.TxPackets, c.TxBytes}, rates: r.rates, rtt: time.Duration(c.RTTNanoseconds)}
	for _, d := range c.Drops {
		now.drops += d.Packets
	}
	for _, path := range reply.Path {
		switch {
		case strings.HasPrefix(path.Outcome, "drop"):
			now.drops += path.Packets
		case path.Outcome == "delivered":
			now.totals[receivedPackets], now.totals[receivedBytes] = path.Packets, path.Bytes
		case path.Outcome != "arp":
			now.totals[sentPackets] += path.Packets
			now.totals[sentBytes] += path.Bytes
		}
	}
	if seconds := now.at.Sub(cmp.Or(r.at, ep.CreatedAt)).Seconds(); seconds > 0 {
		for i, total := range now.totals {
			now.rates[i] = float64(total-min(total, r.totals[i])) / seconds
		}
	}
	return now
}

func showTop(w io.Writer, rows []topRow, limit int) {
	fmt.Fprintln(w, "GENERATION\tSTATE\tENDPOINT\tADDRESS\tFROM pkt/s\tFROM B/s\tTO pkt/s\tTO B/s\tDROPS\tRTT")
	for i, r := range rows {
		if limit > 0 && i == limit {
			fmt.Fprintf(w, "and %d more\n", len(rows)-limit)
			return
		}
		figures, rtt := "-\t-\t-\t-\t-", "-"
		if !r.at.IsZero() {
			figures = fmt.Sprintf("%.0f\t%.0f\t%.0f\t%.0f\t%d", r.rates[sentPackets], r.rates[sentBytes], r.rates[receivedPackets], r.rates[receivedBytes], r.drops)
		}
		if r.rtt > 0 {
			rtt = r.rtt.Round(time.Microsecond).String()
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", r.ep.Generation.Short(), stateText(r.ep), r.ep.Attachment, r.ep.Address, figures, rtt)
	}
}
