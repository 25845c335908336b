package firewall

import (
	"context"
	"slices"

	"mknet/spec/endpoint"
)

// Bypassed returns the denials below FORWARD that name a pod, and would match packets between
// two of these pods. The direct path does not show them such packets, so counters and probes tell nothing.
// inFlavour is that of Denials.
func Bypassed(ctx context.Context, inFlavour func(command string) string, pods []endpoint.Endpoint) (found []Denial) {
	for _, f := range bothFamilies {
		if senders := waysOf(pods, f, sending); len(senders) > 1 {
			found = append(found, bypassed(ctx, inFlavour(Command(f)), "FORWARD", senders, waysOf(pods, f, receiving))...)
		}
	}
	return found
}

func bypassed(ctx context.Context, program, chain string, senders, receivers []way) (found []Denial) {
	for _, r := range foreignRules(ctx, program, chain) {
		from, to := meeting(senders, r.rule), meeting(receivers, r.rule)
		switch {
		case from == nil, to == nil, len(from) == 1 && len(to) == 1 && from[0].ep == to[0].ep:
		case r.lets():
			if !r.matchesOnly("-s", "-d", "-i", "-o") {
				continue
			}
			if len(to) == len(receivers) {
				senders = without(senders, r.rule)
			} else if len(from) == len(senders) {
				receivers = without(receivers, r.rule)
			}
		case !r.refuses():
			found = append(found, bypassed(ctx, program, r.target, from, to)...)
		case from[0].named || to[0].named:
			i := slices.IndexFunc(to, func(w way) bool { return w.ep != from[0].ep })
			if i < 0 {
				from, i = from[1:], 0
			}
			found = append(found, Denial{Program: program, Chain: chain, Rule: r.text, Endpoints: []endpoint.Endpoint{*from[0].ep, *to[i].ep}})
		}
	}
	return found
}
