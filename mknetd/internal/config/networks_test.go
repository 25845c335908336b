package config

import (
	"strings"
	"testing"
)

func TestUnreadableNetworkHasOneFault(t *testing.T) {
	for _, key := range []string{"routedFrom", "privateRanges", "nat64Prefixes"} {
		for _, item := range []string{"192.0.2.7", "'2001:db8::'", "null", "{a: b}", "[a]", "true", "7", "'::ffff:0:0/96'"} {
			_, err := Load(write(t, key+": ["+item+"]"), true, nil)
			if err == nil || strings.Count(err.Error(), key+"[0]") != 1 {
				t.Errorf("%s: [%s]: got %v, want one fault", key, item, err)
			}
		}
	}
}

func TestAddressInAListOfNetworks(t *testing.T) {
	if _, err := parse("", []byte("routedFrom: [192.0.2.1]"), nil); err == nil || !strings.Contains(err.Error(), "write 192.0.2.1/32") {
		t.Errorf("got %v, want the prefix of that address", err)
	}
}
