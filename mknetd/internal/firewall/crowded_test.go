package firewall

import (
	"slices"
	"testing"
)

func TestEvenSpans(t *testing.T) {
	got := evenSpans([]span{{10000, 65535}, {32768, 65535}, {7, 9}})
	want := []span{{10000, 42767}, {42768, 59151}, {59152, 63247}, {63248, 65535}, {32768, 65535}, {7, 9}}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
