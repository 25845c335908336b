package machine

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/mk-agent/internal/cmdline"
)

func TestModuleParameters(t *testing.T) {
	line := cmdline.Parse(`quiet virtio-blk.queue_depth=17 virtio.on a=tun.b tun 9p.x="a b.c" 9p.y=1 -- tun.late=1`)
	for file, want := range map[string]string{
		"0007-virtio_blk.ko": "queue_depth=17",
		"virtio-blk.ko":      "queue_depth=17",
		"0001-virtio.ko":     "on",
		"0002-9p.ko":         `"x=a b.c" y=1`,
		"0003-tun.ko":        "",
	} {
		if got := moduleParameters(line, file); got != want {
			t.Errorf("%s gets %q, want %q", file, got, want)
		}
	}
}

func TestModuleBeforeItsDependency(t *testing.T) {
	needs := map[string]string{"a": "b", "b": "c", "orphan": "absent"}
	var loaded []string
	results := loadAll([]string{"a", "b", "c", "orphan"}, func(file string) error {
		if needed, ok := needs[file]; ok && !slices.Contains(loaded, needed) {
			return unix.ENOENT
		}
		loaded = append(loaded, file)
		return nil
	})
	if strings.Join(loaded, " ") != "c b a" || results["a"] != nil || !errors.Is(results["orphan"], unix.ENOENT) {
		t.Errorf("loaded %q with the results %v, want c, b, a and a failed orphan", loaded, results)
	}
}

func TestAdviceForARefusedModule(t *testing.T) {
	for err, want := range map[error]string{
		unix.EPERM:        "lockdown",
		unix.EKEYREJECTED: "sign it",
		unix.ENOEXEC:      "made for this kernel",
	} {
		for _, parameters := range []string{"", "a=1"} {
			var out strings.Builder
			logModule(slog.New(slog.NewTextHandler(&out, nil)), "a.ko", parameters, err)
			if !strings.Contains(out.String(), want) {
				t.Errorf("%v: got %q, want %q", err, out.String(), want)
			}
		}
	}
}
