package initrd

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/child/childboot"
	"mknet/tests/lab/suite"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// run runs a tool in dir, and returns its standard output.
func run(t *testing.T, dir string, input []byte, words ...string) string {
	t.Helper()
	suite.Needs(t, words[0])
	var complaints bytes.Buffer
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Dir = dir
	cmd.Stdin = bytes.NewReader(input)
	cmd.Stderr = &complaints
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%q: %v\n%s", words, err, &complaints)
	}
	return string(out)
}

func writeFile(t *testing.T, path, text string) string {
	t.Helper()
	check(t, os.MkdirAll(filepath.Dir(path), 0o755))
	check(t, os.WriteFile(path, []byte(text), 0o755))
	return path
}

func mustHold(t *testing.T, path, want string) {
	t.Helper()
	got, err := os.ReadFile(path)
	if err != nil || string(got) != want {
		t.Errorf("%q holds %q (%v), want %q", path, got, err, want)
	}
}

func plan(t *testing.T, options Options) (*Archive, error) {
	t.Helper()
	options.Agent = writeFile(t, t.TempDir()+"/mk-agent", "the agent")
	options.NoModules = options.NoModules || options.Kernel == ""
	return Plan(options)
}

func build(t *testing.T, options Options) []byte {
	t.Helper()
	archive, err := plan(t, options)
	check(t, err)
	var out bytes.Buffer
	check(t, archive.Write(&out))
	return out.Bytes()
}

// unpackInto leaves out the console, which only root may create.
func unpackInto(t *testing.T, root string, archive []byte) string {
	t.Helper()
	run(t, root, archive, "cpio", "--extract", "--unconditional", "--nonmatching", "dev/console", "dev/null")
	return root
}

func unpack(t *testing.T, archive []byte) string {
	t.Helper()
	return unpackInto(t, t.TempDir(), archive)
}

func names(t *testing.T, archive []byte) []string {
	t.Helper()
	return strings.Fields(run(t, "", archive, "busybox", "cpio", "-t"))
}

func mustRefuse(t *testing.T, options Options, want string) {
	t.Helper()
	_, err := plan(t, options)
	if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "\n  -> ") {
		t.Errorf("%+v: got error %v, want %q and a next step", options, err, want)
	}
}

func TestTargetWithASlashIsADirectory(t *testing.T) {
	dir := t.TempDir()
	file := writeFile(t, dir+"/file", "text")
	root := unpack(t, build(t, Options{Add: []string{file + "=/etc/", dir + "=/app/"}}))
	mustHold(t, root+"/etc/file", "text")
	mustHold(t, root+"/app/file", "text")
}

func TestRelativePathInTheCommandIsNamed(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFile(t, "jobs/one", "text")
	for add, want := range map[string]int{"jobs/one": 1, "./jobs/": 1, "jobs=/jobs": 0} {
		archive, err := plan(t, Options{Command: []string{"cat", "./jobs/one"}, Add: []string{add}})
		check(t, err)
		if len(archive.Warnings) != want {
			t.Errorf("--add %s: got %q, want %d warnings", add, archive.Warnings, want)
		}
	}
}

func TestAddedCommandMustBeExecutable(t *testing.T) {
	script := writeFile(t, t.TempDir()+"/script", "#!/bin/sh")
	check(t, os.Chmod(script, 0o644))
	mustRefuse(t, Options{Command: []string{"/app"}, Add: []string{script + "=/app"}}, "is not executable")
}

func TestLayout(t *testing.T) {
	archive := build(t, Options{Command: []string{"/not/here", "a b", "", "$(x)\n\"é"}})
	root := unpack(t, archive)
	mustHold(t, root+childboot.Agent, "the agent")
	mustHold(t, root+childboot.Command, `["/not/here","a b","","$(x)\n\"é"]`+"\n")
	if target, _ := os.Readlink(root + childboot.Init); target != childboot.Agent {
		t.Errorf("/init leads to %q", target)
	}
	console := strings.Fields(run(t, "", archive, "cpio", "-tvn", "dev/console"))
	if want := []string{"crw-------", "1", "0", "0", "5,", "1"}; !slices.Equal(console[:6], want) {
		t.Errorf("the console is %q, want %q", console, want)
	}
}

func TestCommandOfAnotherImageGetsAWarning(t *testing.T) {
	for _, name := range []string{"/not/here", "not-here"} {
		archive, err := plan(t, Options{Command: []string{name}})
		check(t, err)
		if len(archive.Warnings) != 1 || !strings.Contains(archive.Warnings[0], name) {
			t.Errorf("%s: the warnings are %q", name, archive.Warnings)
		}
	}
}

func TestEqualFilesGiveEqualBytes(t *testing.T) {
	var archives [2][]byte
	for i := range archives {
		dir := t.TempDir()
		path := writeFile(t, dir+"/a", "text")
		check(t, os.Link(path, dir+"/b"))
		for _, name := range []string{path, dir} {
			check(t, os.Chtimes(name, time.Unix(int64(i), 0), time.Unix(1e9, int64(i))))
		}
		archives[i] = build(t, Options{Add: []string{dir + "=/data"}, Command: []string{"ls"}})
	}
	if !bytes.Equal(archives[0], archives[1]) {
		t.Error("the archives differ")
	}
}

func TestAppendLeavesTheImageItsFiles(t *testing.T) {
	for _, c := range []struct {
		options Options
		want    string
	}{
		{Options{}, "mknet/ dev/ dev/console dev/null mknet/mk-agent"},
		{Options{Command: []string{"ls"}}, "mknet/ dev/ dev/console dev/null mknet/mk-agent init mknet/command.json"},
		{Options{Add: []string{"/bin/ls"}}, "mknet/ dev/ dev/console dev/null mknet/mk-agent bin/ bin/ls"},
	} {
		c.options.Append = true
		reader, err := gzip.NewReader(bytes.NewReader(build(t, c.options)))
		check(t, err)
		archive, err := io.ReadAll(reader)
		check(t, err)
		isMark := func(name string) bool { return strings.HasPrefix("/"+name, childboot.Archives) }
		if got := strings.Join(slices.DeleteFunc(names(t, archive), isMark), " "); got != c.want {
			t.Errorf("%+v: got %s, want %s", c.options, got, c.want)
		}
	}
}

func TestDirectoryWithOddFiles(t *testing.T) {
	dir := t.TempDir()
	odd := []string{
		"a b", "new\nline", "-x", "k=v", "\xff", "TRAILER!!!", "dir/" + strings.Repeat("n", 255), "1", "12", "123",
	}
	for _, name := range odd {
		writeFile(t, dir+"/"+name, name)
	}
	writeFile(t, dir+"/empty", "")
	writeFile(t, dir+"/proc/1/status", "of another system")
	big := strings.Repeat("x", 1<<20)
	check(t, os.Link(writeFile(t, dir+"/big", big), dir+"/twin"))
	check(t, os.Symlink("nowhere", dir+"/dangling"))
	check(t, unix.Mkfifo(dir+"/pipe", 0o600))
	socket, err := net.Listen("unix", dir+"/s")
	check(t, err)
	defer socket.Close()
	output, err := os.Stat(writeFile(t, dir+"/child.cpio", "the output"))
	check(t, err)

	archive := build(t, Options{Add: []string{dir + "=/", dir + "/k=v=/new/a=b"}, Output: output})
	root := unpack(t, archive)
	for _, name := range odd {
		mustHold(t, root+"/"+name, name)
	}
	mustHold(t, root+"/new/a=b", "k=v")
	mustHold(t, root+"/empty", "")
	mustHold(t, root+"/big", big)
	mustHold(t, root+"/twin", big)
	if len(archive) > len(big)*3/2 {
		t.Errorf("the archive has %d bytes, so the hard links do not share their content", len(archive))
	}
	if got := run(t, root, nil, "stat", "-c", "%F", "dangling", "pipe"); got != "symbolic link\nfifo\n" {
		t.Errorf("the types are %q", got)
	}
	for _, name := range []string{"s", "child.cpio", "proc/1"} {
		if _, err := os.Lstat(root + "/" + name); err == nil {
			t.Errorf("the archive has %s", name)
		}
	}
}

func TestBadInput(t *testing.T) {
	dir := t.TempDir()
	file := writeFile(t, dir+"/file", "x")
	huge := writeFile(t, dir+"/huge", "")
	check(t, os.Truncate(huge, 1<<32))
	check(t, unix.Mkfifo(dir+"/pipe", 0o600))
	check(t, os.WriteFile(dir+"/text", nil, 0o644))
	for want, options := range map[string]Options{
		"no such file":                {Add: []string{dir + "/missing"}},
		"TARGET begins with /":        {Add: []string{file + "=relative"}},
		`--add ""`:                    {Add: []string{""}},
		"neither a file":              {Add: []string{dir + "/pipe"}},
		"4 GiB":                       {Add: []string{huge}},
		"directory of mk-agent":       {Add: []string{file + "=/x/../mknet/mk-agent"}},
		`two files for "/a"`:          {Add: []string{file + "=/a", file + "=/a"}},
		`two files for "/init"`:       {Add: []string{file + "=/init"}},
		`"/a" cannot be both`:         {Add: []string{file + "=/a", file + "=/a/b"}},
		`"/" cannot be both`:          {Add: []string{file + "=/."}},
		"the command is empty":        {Command: []string{""}},
		"not UTF-8":                   {Command: []string{"ls", "\xff"}},
		"permission denied":           {Command: []string{dir + "/text"}},
		"is a directory":              {Command: []string{dir}},
		"name each other":             {Command: []string{writeFile(t, dir+"/loop", "#!"+dir+"/loop\n")}},
		`no program at ["/bin/sh\r"]`: {Command: []string{writeFile(t, dir+"/dos", "#!/bin/sh\r\n")}},
		"contradicts":                 {NoModules: true, Modules: []string{"ext4"}},
	} {
		mustRefuse(t, options, want)
	}
}

// openForAppend opens a file as a shell's >> does.
func openForAppend(t *testing.T, path string) *os.File {
	t.Helper()
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	check(t, err)
	t.Cleanup(func() { file.Close() })
	return file
}

func TestArchiveBeginsAtAMultipleOfFour(t *testing.T) {
	archive, err := plan(t, Options{})
	check(t, err)
	for _, base := range []string{"x", "xx", "xxx", "xxxx"} {
		path := writeFile(t, t.TempDir()+"/initrd.img", base)
		check(t, archive.Write(openForAppend(t, path)))
		mustHold(t, path, base+strings.Repeat("\x00", 8-len(base))+string(build(t, Options{})))
	}
}

func TestFailedWriteLeavesTheImageAsItWas(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, dir+"/big", strings.Repeat("x", 1<<20))
	archive, err := plan(t, Options{Add: []string{dir + "/big=/big", writeFile(t, dir+"/log", "one") + "=/log"}})
	check(t, err)
	writeFile(t, dir+"/log", "one more")
	path := writeFile(t, dir+"/initrd.img", "image")
	err = archive.Write(openForAppend(t, path))
	if err == nil || !strings.Contains(err.Error(), "changed while it was read") {
		t.Errorf("got error %v", err)
	}
	mustHold(t, path, "image")
}

func TestFullDisk(t *testing.T) {
	for _, options := range []Options{{}, {Append: true}} {
		archive, err := plan(t, options)
		check(t, err)
		err = archive.Write(openForAppend(t, "/dev/full"))
		if !errors.Is(err, unix.ENOSPC) || !strings.Contains(err.Error(), "-> free some space") {
			t.Errorf("%+v: got error %v", options, err)
		}
	}
}
