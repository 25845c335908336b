package kubeapi

import (
	"encoding/json"
	"strings"
	"testing"
)

// If a part of a list counted as the whole, the other policies would be removed.
func TestCutOffListIsAnError(t *testing.T) {
	const text = `[{"a": 1}, {"b": 2}]`
	for length := range len(text) + 1 {
		d := json.NewDecoder(strings.NewReader(text[:length]))
		if err := eachElement(d, '[', func() error { return d.Decode(new(any)) }); (err == nil) != (length == len(text)) {
			t.Errorf("%s: %v", text[:length], err)
		}
	}
}
