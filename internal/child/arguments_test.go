package child

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// filled returns a launcher's command, with each private file's text in place of its path.
func filled(t *testing.T, fill func(string, *privateFiles) ([]string, error)) []string {
	t.Helper()
	var files privateFiles
	defer files.close()
	got, err := fill("SECRET", &files)
	if err != nil {
		t.Fatal(err)
	}
	for i, arg := range got {
		if strings.HasPrefix(arg, "/proc/self/fd/") {
			text, err := os.ReadFile(arg)
			if err != nil {
				t.Fatal(err)
			}
			got[i] = "<" + string(text) + ">"
		}
	}
	return got
}

func TestFill(t *testing.T) {
	config := t.TempDir() + "/vm {1}.json"
	plain := t.TempDir() + "/vm.json"
	if err := os.WriteFile(plain, []byte(`{"boot_args": "{cmdline} quiet"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	longest := strings.Repeat("x", 1012-len("SECRET")) // QEMU 7.2 does not start with one byte more
	long := longest + "x"
	for _, c := range []struct {
		name       string
		args, want []string
	}{
		{
			"QEMU reads its command line from a file, and gets no NIC",
			[]string{"/usr/bin/qemu-system-aarch64", "-m", "1G", "-append", "a=1,2 {cmdline} -- $HOME"},
			[]string{
				"/usr/bin/qemu-system-aarch64", "-m", "1G",
				"-readconfig", "<[machine]\nappend = \"a=1,2 SECRET -- $HOME\"\n>", "-nic", "none",
			},
		},
		{
			"that file cannot have a quote",
			[]string{"qemu-system-x86_64", "-nodefaults", "-append", `{cmdline} a="1 2"`},
			[]string{"qemu-system-x86_64", "-nodefaults", "-append", `SECRET a="1 2"`},
		},
		{
			"nor a long text",
			[]string{"qemu-system-x86_64", "--net", "none", "-append", "{cmdline}" + long},
			[]string{"qemu-system-x86_64", "--net", "none", "-append", "SECRET" + long},
		},
		{
			"the longest text that fits",
			[]string{"kvm", "-nodefaults", "-append", "{cmdline}" + longest},
			[]string{"kvm", "-nodefaults", "-readconfig", "<[machine]\nappend = \"SECRET" + longest + "\"\n>"},
		},
		{
			"QEMU behind another program gets no NIC either, but that program may close our files",
			[]string{"taskset", "-c", "1", "/usr/bin/qemu-system-x86_64", "-accel", "kvm", "-append", "{cmdline}"},
			[]string{"taskset", "-c", "1", "/usr/bin/qemu-system-x86_64", "-accel", "kvm", "-append", "SECRET", "-nic", "none"},
		},
		{
			"a script's own options stay as they are",
			[]string{"boot.sh", "--qemu", "qemu-system-x86_64", "--accel", "kvm", "{cmdline}"},
			[]string{"boot.sh", "--qemu", "qemu-system-x86_64", "--accel", "kvm", "SECRET"},
		},
		{
			"other braces and programs stay as they are",
			[]string{"cloud-hypervisor", "-append", "{cmdline}", `{"driver": "{x}"}`, config},
			[]string{"cloud-hypervisor", "-append", "SECRET", `{"driver": "{x}"}`, config},
		},
		{
			"a private copy",
			[]string{"firecracker", "--config-file", "{file:" + plain + "}"},
			[]string{"firecracker", "--config-file", `<{"boot_args": "SECRET quiet"}>`},
		},
	} {
		template, err := newTemplate(c.args)
		if err != nil {
			t.Fatal(err)
		}
		if got := filled(t, template.fill); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q gives %q, want %q", c.name, c.args, got, c.want)
		}
	}
}

func TestParseAgent(t *testing.T) {
	for url, want := range map[string][2]string{
		"vsock://7:1023":                  {"", ""},
		"vsock://7:900":                   {"vsock://any:900", ""},
		"vsock://2?transport=multikernel": {"vsock://any:1022?transport=multikernel", ""},
		"hvsock:///run/a:b/v.sock:1023":   {"", "/run/a:b/v.sock"},
		"hvsock:///run/my%20vm.sock:52":   {"vsock://any:52", "/run/my vm.sock"},
		"unix:///run/agent.sock":          {"unix:///run/agent.sock", "/run/agent.sock"},
	} {
		a, err := ParseAgent(url)
		if got := [2]string{a.listen, a.socket}; err != nil || got != want {
			t.Errorf("%s: listen and socket are %q, %v; want %q", url, got, err, want)
		}
	}
}
