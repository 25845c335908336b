package probe

import "testing"

func TestPowerOffSparesTheHost(t *testing.T) {
	const initial = "pid:[4026531836]"
	host := Kernel{BootID: "a", PIDNamespace: "pid:[1]"}
	for child, want := range map[Kernel]bool{
		{BootID: "b", PIDNamespace: initial}:                    true,
		{BootID: "a", PIDNamespace: initial}:                    false,
		{BootID: "b", MountedID: true, PIDNamespace: "pid:[2]"}: true,
		{BootID: "b", MountedID: true, PIDNamespace: "pid:[1]"}: false,
		{BootID: "b", MountedID: true, PIDNamespace: initial}:   false,
		{BootID: "b", MountedID: true}:                          false,
	} {
		if got := child.MayPowerOff(host); got != want {
			t.Errorf("%+v: got %t", child, got)
		}
	}
	container := Kernel{BootID: "a", MountedID: true, PIDNamespace: "pid:[1]"}
	if (Kernel{BootID: "b", PIDNamespace: "pid:[1]"}).MayPowerOff(container) {
		t.Error("a job with a new /proc may power off the host's container")
	}
	if (Kernel{BootID: "b"}).MayPowerOff(Kernel{}) {
		t.Error("a request that names no host may power off")
	}
}
