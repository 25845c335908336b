package rootfs

import (
	"reflect"
	"strings"
	"testing"

	"mknet/mk-agent/internal/cmdline"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]*Root{
		"quiet":                     nil,
		"rootfstype=ramfs":          nil,
		"root=/dev/ram0 rw":         nil,
		"-- root=/dev/vda":          nil,
		"root=/dev/vda":             {Source: "/dev/vda", Types: []string{}, Patience: devicePatience},
		"root=/dev/vda rw rootwait": {Source: "/dev/vda", Types: []string{}, Writable: true},
		"rootfstype=daxfs rootflags=phys=0x1000,size=4096 init=/init": {
			Types: []string{"daxfs"}, Options: "phys=0x1000,size=4096", Patience: devicePatience,
		},
	} {
		if got, err := Parse(cmdline.Parse(text)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v; want %+v", text, got, err, want)
		}
	}
}

func TestCandidates(t *testing.T) {
	const known = "nodev\tproc\n\text4\nnodev\tvirtiofs\n\terofs\nnodev\tdaxfs\n"
	for _, tt := range []struct {
		line, types string
		needsDevice bool
		says        string
	}{
		{"root=/dev/vda", "ext4,erofs", true, ""},
		{"root=/dev/vda rootfstype=xfs,erofs", "erofs", true, ""},
		{"root=share rootfstype=virtiofs", "virtiofs", false, ""},
		{"rootfstype=daxfs", "daxfs", false, ""},
		{"root=/dev/vda rootfstype=xfs", "", false, "add its module"},
		{"root=8:1", "", false, "name a device"},
	} {
		root, err := Parse(cmdline.Parse(tt.line))
		if err != nil {
			t.Fatal(err)
		}
		types, needsDevice, err := root.candidates(known)
		if strings.Join(types, ",") != tt.types || needsDevice != tt.needsDevice {
			t.Errorf("%s: got %v, device %t; want %s, %t", tt.line, types, needsDevice, tt.types, tt.needsDevice)
		}
		if (err == nil) != (tt.says == "") || (err != nil && !strings.Contains(err.Error(), tt.says)) {
			t.Errorf("%s: got %v, want %q", tt.line, err, tt.says)
		}
	}
}
