package resolver

import (
	"testing"
	"time"

	"mknet/mknetd/internal/kernel/datapath/listed"
)

func TestPodListDoesNotExtendAClusterPolicy(t *testing.T) {
	g := gate{Settings: Settings{Keep: time.Hour}}
	for reply, want := range map[listed.Reply]time.Duration{
		{InCluster: true}: 90 * time.Second,
		{InCluster: true, InGroups: true, PodList: true}: 90 * time.Second,
		{InCluster: true, InGroups: true}:                time.Hour,
		{InGroups: true, PodList: true}:                  time.Hour,
	} {
		if got := g.life(reply, time.Minute); got != want {
			t.Errorf("%+v: open for %s, want %s", reply, got, want)
		}
	}
}
