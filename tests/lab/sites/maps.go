package sites

import (
	"encoding/binary"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"mknet/tests/lab/netlab"
)

// Offsets in the values of shared maps, which testdata/shared-maps.golden of the data path freezes.
const (
	seenAt, scaleAt = 0, 30 // policy_conntrack
	untilAt         = 8     // tls_cookies
)

// AgeFlows stands for a pause of all connections that policy knows.
func AgeFlows(t *testing.T, pause time.Duration) {
	editMaps(t, "policy_conntrack*", func(value []byte) {
		seen := binary.NativeEndian.Uint64(value[seenAt:])
		binary.NativeEndian.PutUint64(value[seenAt:], seen-uint64(pause))
	})
}

// ExpireCookies ends the time in which mknet takes the past SYN-ACKs for SYN cookies.
func ExpireCookies(t *testing.T) {
	editMaps(t, "tls_cookies", func(value []byte) { binary.NativeEndian.PutUint32(value[untilAt:], 0) })
}

// DisownCookies leaves the open connections as release 0.5 does, which had no map of cookies.
func DisownCookies(t *testing.T) {
	ExpireCookies(t)
	editMaps(t, "policy_conntrack*", func(value []byte) { value[scaleAt] &= 15 })
}

func editMaps(t *testing.T, pattern string, edit func(value []byte)) {
	pins, _ := filepath.Glob("/sys/fs/bpf/*/maps/" + pattern)
	if len(pins) == 0 {
		t.Fatalf("no map is named %s", pattern)
	}
	for _, pin := range pins {
		m, err := ebpf.LoadPinnedMap(pin, nil)
		netlab.Must(t, err)
		defer m.Close()
		var key, value []byte
		entries := m.Iterate()
		edited := map[string][]byte{} // a write during the walk could repeat an entry
		for entries.Next(&key, &value) {
			edit(value)
			edited[string(key)] = value
			value = nil
		}
		netlab.Must(t, entries.Err())
		for key, value := range edited {
			if err := m.Update([]byte(key), value, ebpf.UpdateExist); !errors.Is(err, ebpf.ErrKeyNotExist) {
				netlab.Must(t, err)
			}
		}
	}
}
