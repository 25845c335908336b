package cli

import (
	"bytes"
	"io"
	"os"
	"strings"
	"testing"

	"mknet/mknetd/internal/commands/subcmd"
)

func TestChildInitrd(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(dir+"/mk-agent", []byte("the agent"), 0o755); err != nil {
		t.Fatal(err)
	}
	device := func(path string) io.Writer {
		file, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { file.Close() })
		return file
	}
	for _, c := range []struct {
		name, args, path string
		out              io.Writer
		status           int
		want             string
	}{
		{name: "command of an image", args: "--no-modules -- /app/server --help", path: dir, want: "warning"},
		{name: "memory", args: "--no-modules", path: dir, want: "MiB of memory to boot"},
		{name: "no agent", args: "--no-modules", path: t.TempDir(), status: subcmd.ExitUsage, want: "mk-agent is neither"},
		{name: "no dashes", args: "--no-modules child.cpio", path: dir, status: subcmd.ExitUsage, want: "put -- before"},
		{name: "no modules", args: "--kernel 0.0", path: dir, status: subcmd.ExitUsage, want: "--no-modules"},
		{
			name: "terminal", args: "--no-modules", path: dir, out: device("/dev/ptmx"),
			status: subcmd.ExitUsage, want: "> child.cpio",
		},
		{
			name: "full disk", args: "--no-modules", path: dir, out: device("/dev/full"),
			status: subcmd.ExitDiffers, want: "free some space",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv("PATH", c.path)
			var archive, messages bytes.Buffer
			p := &Program{Output: subcmd.Output{Stdout: &archive, Stderr: &messages}}
			if c.out != nil {
				p.Stdout = c.out
			}
			status := p.Run(t.Context(), strings.Fields("child initrd "+c.args))
			if status != c.status || !strings.Contains(messages.String(), c.want) {
				t.Errorf("got status %d and %q, want %d and %q", status, &messages, c.status, c.want)
			}
			if (status == subcmd.ExitOK) != (archive.Len() > 0) {
				t.Errorf("got status %d and %d bytes", status, archive.Len())
			}
		})
	}
}
