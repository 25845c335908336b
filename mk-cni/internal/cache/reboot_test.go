package cache

import (
	"testing"

	"mknet/spec/endpoint"
	_ "mknet/tests/lab/suite" // sets the umask
)

func TestForgetEarlierBoots(t *testing.T) {
	c, err := Open(t.TempDir()+"/cache", true)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	add := func(network, container, boot string) endpoint.Attachment {
		a := endpoint.Attachment{Network: network, ContainerID: container, IfName: "eth0"}
		if _, err := c.Begin(a, boot); err != nil {
			t.Fatal(err)
		}
		return a
	}
	old, young, foreign := add("ours", "old", "1"), add("ours", "young", "2"), add("other", "old", "1")
	for _, boot := range []string{"2", "2", "3"} {
		if err := c.ForgetEarlierBoots("ours", boot); err != nil {
			t.Fatal(err)
		}
		for a, stays := range map[endpoint.Attachment]bool{old: false, young: boot == "2", foreign: true} {
			if _, err := c.Get(a); (err == nil) != stays {
				t.Errorf("boot %s: Get(%s) = %v, want the entry to stay: %v", boot, a, err, stays)
			}
		}
	}
}
