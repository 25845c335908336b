package conntrack

import (
	"testing"

	"github.com/ti-mo/conntrack"
)

// BenchmarkFlood reads and evicts a table that a flood has filled.
func BenchmarkFlood(b *testing.B) {
	const flows = 50_000
	c, err := conntrack.Dial(nil)
	check := func(b *testing.B, err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	check(b, err)
	defer c.Close()
	for port := range uint16(flows) {
		check(b, c.Create(conntrack.Flow{TupleOrig: tuple(child, port, server, 53), TupleReply: tuple(server, 53, primary, port), Timeout: 600}))
	}
	var all []Entry
	b.Run("read", func(b *testing.B) {
		for b.Loop() {
			all, err = Entries()
			check(b, err)
		}
	})
	b.Run("read with the library", func(b *testing.B) {
		for b.Loop() {
			_, err := c.Dump(nil)
			check(b, err)
		}
	})
	b.Run("delete", func(b *testing.B) { // only the first round finds entries
		for b.Loop() {
			check(b, DeleteIf(b.Context(), func(e *Entry) bool { return e.Original.From.Addr() == child }))
		}
	})
	if len(all) != flows {
		b.Errorf("read %d entries, want %d", len(all), flows)
	}
}
