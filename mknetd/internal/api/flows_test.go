package api_test

import (
	"context"
	"net/netip"
	"time"

	specapi "mknet/spec/api"
)

func (f *fake) Flows(context.Context, specapi.FlowRequest) (specapi.FlowPage, error) {
	flow := specapi.Flow{Seq: 1, Time: time.Now(), Verdict: specapi.FlowAllowed, Peer: netip.MustParseAddr("192.0.2.1"), OtherNames: []string{"example.org"}}
	return specapi.FlowPage{Flows: []specapi.Flow{flow}, Next: "0-2"}, nil
}
