package pump

import (
	"testing"

	"mknet/tests/lab/source"
)

// Without its row a frame ends the session, and without its case the receiver drops it silently.
func TestEachTypeOfFrameIsHandled(t *testing.T) {
	frames := source.Read(t, "../../spec/pump/frame.go")
	receiver := source.Read(t, "receive.go")
	for _, name := range frames.Constants("Type") {
		if !frames.Uses("frameTypes", name) {
			t.Errorf("%s: add a row to frameTypes in spec/pump/frame.go", name)
		}
		if !receiver.Uses("handle", "wire."+name) {
			t.Errorf("%s: add a case to handle in shim/pump/receive.go", name)
		}
	}
}
