package rxcount

import (
	"os"
	"path/filepath"
	"testing"

	"mknet/tests/lab/netlab"
)

func TestShimAndDaemonShareOneCount(t *testing.T) {
	path := filepath.Join(t.TempDir(), "usage", "generation")
	want := func(when string, want Count) {
		t.Helper()
		if got := Read(path); got != want {
			t.Errorf("%s: got %+v, want %+v", when, got, want)
		}
	}
	want("without a file", Count{})
	netlab.Must(t, Raise(path, Count{}, os.Getuid()))
	shim, unmap, err := Map(path)
	netlab.Must(t, err)
	defer unmap()

	shim.ByShim.Store(true)
	shim.Packets.Add(2)
	shim.Bytes.Add(200)
	want("after packets", Count{Packets: 2, Bytes: 200, ByShim: true})
	netlab.Must(t, Raise(path, Count{Packets: 1, Bytes: 100, ByShim: true}, os.Getuid()))
	want("after a late report", Count{Packets: 2, Bytes: 200, ByShim: true})
	netlab.Must(t, Raise(path, Count{Packets: 5, Bytes: 500}, os.Getuid()))
	shim.Bytes.Add(1)
	want("after an ATTACH", Count{Packets: 5, Bytes: 501})
	netlab.Must(t, os.Truncate(path, int64(fileBytes-1)))
	want("in a cut file", Count{})
}
