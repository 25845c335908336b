package initrd

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"mknet/internal/child/childboot"
)

func TestEssentialFilesComeFirst(t *testing.T) {
	file := writeFile(t, t.TempDir()+"/file", "text")
	archive := build(t, Options{Kernel: modularKernel(t), Add: []string{file + "=/data"}, Command: []string{"ls"}})
	order := regexp.MustCompile(`^(\S+/ )+\S+/first .*mk-agent .*\.ko mknet/command.json data .*/ls .*/last$`)
	if got := strings.Join(names(t, archive), " "); !order.MatchString(got) {
		t.Errorf("the order is %s", got)
	}
}

func TestJoinedArchivesKeepTheirMarks(t *testing.T) {
	root := unpack(t, build(t, Options{}))
	unpackInto(t, root, build(t, Options{Command: []string{"/app"}}))
	marks, err := filepath.Glob(root + childboot.Archives + "/*/*st")
	check(t, err)
	if len(marks) != 4 {
		t.Errorf("the marks are %q", marks)
	}
	for _, mark := range marks {
		mustHold(t, mark, `{"memoryMiB":112}`)
	}
}

func TestMemory(t *testing.T) {
	const size = 160 * mebibyte
	big := writeFile(t, t.TempDir()+"/big", "")
	check(t, os.Truncate(big, size))
	linked := t.TempDir()
	check(t, os.Link(big, linked+"/a"))
	check(t, os.Link(big, linked+"/b"))
	for _, add := range []string{big, linked} {
		archive, err := plan(t, Options{Add: []string{add + "=/data"}})
		check(t, err)
		if got := archive.MemoryMiB(); got != 608 {
			t.Errorf("%s needs %d MiB, want the kernel and three times the file", add, got)
		}
	}
	var empty []*entry
	for i := range size / os.Getpagesize() {
		empty = append(empty, dataEntry(fmt.Sprint("/", i), nil))
	}
	if got := bootMemoryMiB(empty); got < 432 || got > 448 {
		t.Errorf("empty files need %d MiB, want the kernel and two pages for each", got)
	}
}

func TestAddedHasNoLibraries(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, dir+"/usr/lib/own", "text")
	writeFile(t, dir+"/proc/1", "of another system")
	root := unpack(t, build(t, Options{Add: []string{dir + "=/", "/bin/sh"}, Command: []string{"ls"}}))
	lists, err := filepath.Glob(root + childboot.Archives + "/*/" + childboot.Added)
	check(t, err)
	if len(lists) != 1 {
		t.Fatalf("the lists are %q", lists)
	}
	mustHold(t, lists[0], "/\x00usr\x00usr/lib\x00usr/lib/own\x00/bin/sh\x00")
}

func TestLostAdditionGetsAWarning(t *testing.T) {
	dir := t.TempDir()
	file := writeFile(t, dir+"/sys/file", "text")
	for want, options := range map[string]Options{
		"replace the added /etc/resolv.conf": {Add: []string{file + "=/etc/resolv.conf"}},
		"mk-agent provides /sys":             {Add: []string{dir + "=/"}},
		"switches to another root":           {Add: []string{file}, Append: true},
	} {
		archive, err := plan(t, options)
		check(t, err)
		if len(archive.Warnings) != 1 || !strings.Contains(archive.Warnings[0], want) {
			t.Errorf("%+v: got the warnings %q, want %q", options, archive.Warnings, want)
		}
	}
}
