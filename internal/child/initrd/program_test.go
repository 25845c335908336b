package initrd

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"mknet/internal/child/childboot"
	"mknet/tests/lab/suite"
)

// start runs the command of an unpacked archive with only its files. The loader needs /proc for $ORIGIN.
func start(t *testing.T, root string) string {
	t.Helper()
	suite.Root(t)
	text, err := os.ReadFile(root + childboot.Command)
	check(t, err)
	var command []string
	check(t, json.Unmarshal(text, &command))
	sandbox := []string{
		"bwrap", "--bind", root, "/", "--unshare-pid", "--proc", "/proc", "--chdir", "/", "--clearenv", "--",
	}
	return run(t, "", nil, append(sandbox, command...)...)
}

// application builds bin/app, which needs lib/libouter.so, which needs lib/libinner.so.1.
func application(t *testing.T, compiler string, flags ...string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	compile := func(source string, words ...string) {
		command := []string{compiler, "-xc", "-", "-xnone", "-Llib", "-Wl,-rpath-link,lib"}
		run(t, dir, []byte(source), append(command, words...)...)
	}
	run(t, dir, nil, "mkdir", "bin", "lib")
	compile(`char *inner(void) { return "hello"; }`,
		"-shared", "-fPIC", "-Wl,-soname,libinner.so.1", "-o", "lib/libinner.so.1.2")
	check(t, os.Symlink("libinner.so.1.2", dir+"/lib/libinner.so.1"))
	compile(`char *inner(void); char *outer(void) { return inner(); }`,
		"-shared", "-fPIC", "-l:libinner.so.1", "-o", "lib/libouter.so")
	compile(`int puts(const char *); char *outer(void); int main(void) { puts(outer()); }`,
		append(flags, "-louter", "-o", "bin/app")...)
	return dir
}

const originRpath = "-Wl,--disable-new-dtags,-rpath,$ORIGIN/../lib"

func TestCommandStartsWithOnlyTheArchive(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	glibc := application(t, "gcc", originRpath)
	musl := application(t, "musl-gcc", originRpath)
	dir := t.TempDir()
	check(t, os.Symlink(glibc+"/bin/app", dir+"/link"))
	check(t, os.Symlink(glibc+"/bin", dir+"/bin"))
	script := writeFile(t, dir+"/script", "#! /bin/sh -e\necho hello\n")
	for name, options := range map[string]Options{
		"in PATH":             {Command: []string{"echo", "hello"}},
		"many libraries":      {Command: []string{"sh", "-c", "curl -V >out && echo hello"}, Add: []string{"/usr/bin/curl"}},
		"static":              {Command: []string{"busybox", "echo", "hello"}},
		"script":              {Command: []string{script}},
		"script of a script":  {Command: []string{writeFile(t, dir+"/outer", "#!"+script)}},
		"env":                 {Command: []string{writeFile(t, dir+"/env", "#!/usr/bin/env -S A=b bash -e\necho hello")}},
		"origin":              {Command: []string{glibc + "/bin/app"}},
		"musl":                {Command: []string{musl + "/bin/app"}},
		"link":                {Command: []string{dir + "/link"}},
		"parent of a link":    {Command: []string{dir + "/bin/../bin/app"}},
		"moved":               {Command: []string{"/opt/bin/x"}, Add: []string{glibc + "/bin/app=/opt/bin/x"}},
		"in a moved tree":     {Command: []string{"/app/bin/app"}, Add: []string{glibc + "=/app"}},
		"in an added tree":    {Command: []string{glibc + "/bin/app"}, Add: []string{glibc}},
		"target in /bin":      {Command: []string{"greet"}, Add: []string{script + "=/bin/greet"}},
		"target in /lib":      {Command: []string{"echo", "hello"}, Add: []string{script + "=/lib/data"}},
		"replaces the host's": {Command: []string{"false"}, Add: []string{script + "=/usr/bin/false"}},
	} {
		t.Run(name, func(t *testing.T) {
			if got := start(t, unpack(t, build(t, options))); got != "hello\n" {
				t.Errorf("the command printed %q", got)
			}
		})
	}
}

func TestCommandOutsideTheChildsPath(t *testing.T) {
	suite.Slow(t)
	dir := t.TempDir()
	writeFile(t, dir+"/greet", "#!/bin/sh\necho hello")
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	t.Chdir(dir)
	for _, name := range []string{"greet", "./greet"} {
		if got := start(t, unpack(t, build(t, Options{Command: []string{name}}))); got != "hello\n" {
			t.Errorf("%s printed %q", name, got)
		}
	}
}

func TestEnvWithAnotherPath(t *testing.T) {
	dir := t.TempDir()
	options := Options{Command: []string{writeFile(t, dir+"/script", "#!/usr/bin/env bash")}}
	check(t, os.Symlink("/bin/bash", dir+"/bash"))
	for path, want := range map[string]int{"/bin": 0, "/usr/bin": 0, dir + ":/usr/bin": 1} {
		t.Setenv("PATH", path)
		archive, err := plan(t, options)
		check(t, err)
		if len(archive.Warnings) != want || strings.Count(strings.Join(archive.Warnings, ""), dir+"/bash") != want {
			t.Errorf("PATH=%s: got %q, want %d warnings", path, archive.Warnings, want)
		}
	}
	t.Setenv("PATH", dir)
	writeFile(t, dir+"/script", "#!/usr/bin/env private")
	mustRefuse(t, options, writeFile(t, dir+"/private", "#!/bin/sh"))
}

func TestMissingLibrary(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	dir := application(t, "gcc")
	options := Options{Command: []string{dir + "/bin/app"}}
	mustRefuse(t, options, `needs "libouter.so"`)

	options.Add = []string{
		dir + "/lib/libouter.so=/usr/lib/libouter.so",
		dir + "/lib/libinner.so.1=/usr/lib/libinner.so.1",
	}
	if got := start(t, unpack(t, build(t, options))); got != "hello\n" {
		t.Errorf("with the error's advice, the command printed %q", got)
	}
}

func TestAddedLibrariesAreFound(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	for _, compiler := range []string{"gcc", "musl-gcc"} {
		dir := application(t, compiler, "-Wl,--disable-new-dtags,-rpath,/app")
		for _, target := range []string{"/usr/lib", "/usr/local/lib", "/lib64", "/app"} {
			t.Run(compiler+target, func(t *testing.T) {
				options := Options{Command: []string{dir + "/bin/app"}}
				for _, name := range []string{"/libouter.so", "/libinner.so.1"} {
					options.Add = append(options.Add, dir+"/lib"+name+"="+target+name)
				}
				if got := start(t, unpack(t, build(t, options))); got != "hello\n" {
					t.Errorf("the command printed %q", got)
				}
			})
		}
	}
}

func TestThreadCanExit(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	dir := t.TempDir()
	source := `void pthread_exit(void *); int main(void) { pthread_exit(0); }`
	run(t, dir, []byte(source), "gcc", "-xc", "-", "-pthread", "-o", "app")
	start(t, unpack(t, build(t, Options{Command: []string{dir + "/app"}})))
}

func TestUnreadableProgramGetsAWarning(t *testing.T) {
	t.Parallel()
	program, err := os.ReadFile("/bin/sh")
	check(t, err)
	truncated := string(program[:len(program)/2])
	clear(program[40:48]) // e_shoff
	clear(program[60:64]) // e_shnum, e_shstrndx
	for name, content := range map[string]string{"truncated": truncated, "without sections": string(program)} {
		archive, err := plan(t, Options{Command: []string{writeFile(t, t.TempDir()+"/app", content)}})
		check(t, err)
		if len(archive.Warnings) != 1 || !strings.Contains(archive.Warnings[0], "lacks its libraries") {
			t.Errorf("%s: got the warnings %q", name, archive.Warnings)
		}
	}
}

func TestProgramIsNeverRun(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	dir := t.TempDir()
	run(t, dir, []byte(`int creat(const char *, int); int main(void) { creat("`+dir+`/ran", 0600); }`),
		"gcc", "-xc", "-", "-static", "-o", "loader")
	run(t, dir, []byte(`int main(void) {}`), "gcc", "-xc", "-", "-Wl,--dynamic-linker="+dir+"/loader", "-o", "app")
	build(t, Options{Command: []string{dir + "/app"}})
	if _, err := os.Stat(dir + "/ran"); err == nil {
		t.Error("the program's loader ran on the host")
	}
}
