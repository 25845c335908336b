package kvm

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestKVMMustDoMoreThanOpen(t *testing.T) {
	for device, want := range map[string]string{os.DevNull: "is no KVM device", t.TempDir() + "/kvm": "no such file"} {
		if err := checkDevice(device); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", device, err, want)
		}
	}
}

func TestKVMNeedsHardware(t *testing.T) {
	for _, c := range []struct {
		name, flags string
		usable      bool
	}{
		{"Intel", "fpu vme vmx smx", true},
		{"AMD", "fpu cmp_legacy svm extapic", true},
		{"the last flag", "fpu svm", true},
		{"PVM", "fpu hypervisor lahf_lm cmp_legacy", false},
		{"a similar flag", "fpu svm_lock vmmcall", false},
	} {
		err := checkX86Flags("processor\t: 0\nflags\t\t: " + c.flags + "\nbugs\t\t: spectre_v1\n")
		if (err == nil) != c.usable {
			t.Errorf("%s: got %v, want usable: %t", c.name, err, c.usable)
		}
	}
}
