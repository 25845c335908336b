package carrier

import (
	"errors"
	"io"
	"testing"
	"time"

	"mknet/internal/link/offline"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func TestRefusalIsFinalIfAnotherGenerationStays(t *testing.T) {
	byPath := func(path string) func(*Carrier, *timedDaemon) {
		return func(c *Carrier, _ *timedDaemon) { c.cfg.Request.Select = api.Selector{NetnsPath: path} }
	}
	goneAfter := func(pause time.Duration) func(*Carrier, *timedDaemon) {
		return func(_ *Carrier, d *timedDaemon) { time.AfterFunc(pause, func() { d.answer(unreachable) }) }
	}
	for name, tt := range map[string]struct {
		edit func(*Carrier, *timedDaemon)
		want bool
	}{
		"its child is online":  {func(*Carrier, *timedDaemon) {}, true},
		"its child is offline": {func(_ *Carrier, d *timedDaemon) { d.offline.Cause = offline.Unreached }, false},
		"it has no shim yet": {func(_ *Carrier, d *timedDaemon) {
			d.offline.Cause = offline.Unreached
			d.ep.Binding.Shim = nil
		}, true},
		"no access to reports":  {func(c *Carrier, _ *timedDaemon) { c.cfg.Figures = nil }, true},
		"no report yet":         {func(c *Carrier, _ *timedDaemon) { c.cfg.Figures = new(book) }, false},
		"our own generation":    {func(_ *Carrier, d *timedDaemon) { d.ep.Binding.Sandbox = testSandbox }, false},
		"no binding":            {func(_ *Carrier, d *timedDaemon) { d.ep.Binding = nil }, false},
		"gone within the grace": {goneAfter(handoverGrace - 1), false},
		"gone after it":         {goneAfter(handoverGrace + 1), true},
		"by name":               {byPath(""), true},
		"by namespace":          {byPath("/pod1"), true},
		"another namespace":     {byPath("/pod2"), false},
	} {
		runBubble(t, name, func(t *testing.T) {
			c, d := newTimed()
			d.ep.Namespace.Path = "/pod1"
			d.ep.Binding.Sandbox.Generation = "2"
			d.ep.Binding.Shim = new(endpoint.Process)
			equal(t, "another error", c.explainRefusal(t.Context(), io.EOF), io.EOF)
			tt.edit(c, d)
			err := c.explainRefusal(t.Context(), api.Errorf(api.FailedPrecondition, "bound"))
			equal(t, "stale", errors.Is(err, ErrStale), tt.want)
			equal(t, "code", api.CodeOf(err), api.FailedPrecondition)
		})
	}
}

func TestShimWithoutItsTUNUnbindsOnlyItsOwnBinding(t *testing.T) {
	c, d := newTimed()
	equal(t, "its own", c.mustLeave(t.Context(), c.binding), true)
	d.ep.Binding = new(endpoint.Binding)
	equal(t, "a successor's", c.mustLeave(t.Context(), c.binding), false)
}
