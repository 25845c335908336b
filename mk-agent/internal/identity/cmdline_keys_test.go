package identity

import (
	"slices"
	"strings"
	"testing"

	"mknet/internal/child/childboot"
)

func TestMisspeltKeyOfTheCommandLineNamesTheRightOne(t *testing.T) {
	if _, err := parseCmdline("mknet.sandbox=web mknet.generaton=1"); err == nil || !strings.Contains(err.Error(), childboot.KeyGeneration) {
		t.Errorf("got %v, want an error that names %s", err, childboot.KeyGeneration)
	}
}

func TestAllowedCIDsOfTheCommandLine(t *testing.T) {
	base := "mknet.sandbox=s mknet.generation=1 mknet.token=" + hexToken
	for text, want := range map[string][]uint32{"": nil, " mknet.allow-cid=3": {3}, ` mknet.allow-cid="2,0"`: {2, 0}} {
		if c, err := parseCmdline(base + text); err != nil || !slices.Equal(c.AllowedCIDs, want) {
			t.Errorf("%q: got %+v, %v; want %v", text, c, err, want)
		}
	}
	for _, list := range []string{"", "host", "2,", "-1", "4294967298"} {
		_, err := parseCmdline(base + " mknet.allow-cid=" + list)
		if err == nil || !strings.Contains(err.Error(), childboot.KeyAllowCID) {
			t.Errorf("%q: got %v, want an error that names the key", list, err)
		}
	}
}
