package initrd

import (
	"bytes"
	"math"
	"os"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/suite"
)

func TestTimesAndOwnersStay(t *testing.T) {
	suite.Root(t)
	dir := t.TempDir()
	file := writeFile(t, dir+"/tool", "x")
	run(t, dir, nil, "sh", "-ec", `ln -s tool link; chown -h 999:998 . tool link; chmod 700 .; chmod 6755 tool
		touch -h -d @1000000000 . tool link`)
	for target, adds := range map[string][]string{
		dir:     {dir},
		"/data": {dir + "=/data"},
		"/late": {file + "=/late/first", dir + "=/late"},
	} {
		archive := build(t, Options{Add: adds})
		got := run(t, "", archive, "sh", "-c", `TZ=UTC LC_ALL=C cpio -tvn "$0/" "$0/tool" "$0/link" |
			awk '{ print $1, $3, $4, $8 }'`, target[1:])
		if want := "drwx------ 999 998 2001\nlrwxrwxrwx 999 998 2001\n-rwsr-sr-x 999 998 2001\n"; got != want {
			t.Errorf("--add %q: got\n%swant\n%s", adds, got, want)
		}
	}
}

func TestOtherFilesOfAParentChangeNoByte(t *testing.T) {
	dir := t.TempDir()
	options := Options{Add: []string{writeFile(t, dir+"/file", "x")}}
	before := build(t, options)
	run(t, dir, nil, "touch", "-d", "@1000000000", ".")
	if !bytes.Equal(before, build(t, options)) {
		t.Error("the archives differ")
	}
}

func TestSetuidOfAUserDoesNotBecomeRoot(t *testing.T) {
	const maker = 1000
	for _, c := range []struct{ uid, gid, wantUID, wantGID, wantMode uint32 }{
		{maker, maker, 0, 0, 0o755},
		{maker, 42, 0, 42, 0o2755},
		{999, maker, 999, 0, 0o4755},
		{0, 0, 0, 0, 0o6755},
	} {
		e := &entry{mode: unix.S_IFREG | 0o6755}
		e.keepOwnerAndTime(&syscall.Stat_t{Uid: c.uid, Gid: c.gid}, maker, maker)
		if e.uid != c.wantUID || e.gid != c.wantGID || e.mode != unix.S_IFREG|c.wantMode {
			t.Errorf("%+v: got %d:%d with mode %o", c, e.uid, e.gid, e.mode)
		}
	}
}

func TestTimesOutsideOfTheFormat(t *testing.T) {
	for seconds, want := range map[int64]uint32{-1: 0, 1 << 33: math.MaxUint32} {
		var e entry
		e.keepOwnerAndTime(&syscall.Stat_t{Mtim: syscall.NsecToTimespec(seconds * 1e9)}, os.Geteuid(), os.Getegid())
		if e.mtime != want {
			t.Errorf("%d becomes %d, want %d", seconds, e.mtime, want)
		}
	}
}
