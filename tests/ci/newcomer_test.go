package ci

import (
	"regexp"
	"strings"
	"testing"
)

// bareMachine has the Makefile and its scripts, and a PATH with only a shell's tools. It has no apt. Its go reads
// settings, but only prints what it would build. Its id says that the user is not root.
const bareMachine = `set -e
mkdir -p path tests/real spec internal mknetd shim/tun
cp -r "$0"/{Makefile,VERSION,scripts} .; cp "$0"/tests/{test.sh,packages.txt} tests; cp -r "$0"/tests/real/twokernel tests/real
printf 'module mknet\ngo 1.22.3\n' > go.mod
for tool in bash sh make env sed grep sort cat find mkdir dirname uname paste ls rm chmod touch flock; do ln -s $(command -v $tool) path; done
program() { printf '#!/bin/sh\n%s\n' "$2" > path/$1; chmod +x path/$1; }
program go "[ \$1 != env ] || exec $(go env GOROOT)/bin/go \"\$@\"
echo COMPILES \$($(go env GOROOT)/bin/go env GOOS GOWORK GOFLAGS); exit 1"
program id 'echo 1000'
all_programs() {
	while read -r package name _; do [ "$package" = '#' ] || program $name 'echo httpd; echo cpio'; done < scripts/demo/packages.txt
	mkdir -p bin/kernels/host; touch bin/kernels/host/vmlinuz
}
PATH=$PWD/path
set +e
`

func TestFirstCommandsOnOtherMachines(t *testing.T) {
	const otherProject = "export GOOS=windows GOFLAGS='-mod=vendor -race' GOWORK=/nowhere/go.work; "
	for _, c := range []struct {
		name, script, want string
		compiles           bool
	}{
		{"no apt", "make demo", `both run in QEMU, because you are not root.*minutes.*missing: .*curl.*package manager`, false},
		{"no apt, but all programs", "all_programs; make demo", `demo: compiling`, true},
		{"apt, but no root", "program apt-get false; make demo", `as root.*apt-get install .*curl`, false},
		{"a small busybox", "all_programs; program busybox 'echo cpio'; make demo", `has no httpd`, false},
		{"an old Go", "program go 'echo go1.22.2'; make demo", `needs Go 1.22.3 or newer, and this is go1.22.2`, false},
		{"the oldest Go", "program go 'echo go1.22.3'; make demo", `programs are missing`, false},
		{"a later patch of Go", "program go 'echo go1.22.10'; make demo", `programs are missing`, false},
		{"settings for the demo", otherProject + "all_programs; make demo", `COMPILES linux off -buildvcs=false`, true},
		{"settings for the tests", otherProject + "make test", `COMPILES linux off -buildvcs=false`, true},
		{"a packager's flags", "GOFLAGS=-mod=vendor make build", `COMPILES linux off -mod=vendor -buildvcs=false`, true},
		{"tests without root", "make test", `will be skipped, because you are not root.*missing: .*Going on`, true},
		{"tests without root in CI", "CI=true make test", `no test may be skipped`, false},
		{"tests without root in .ci/run", "MKNET_REQUIRE=all make test", `no test may be skipped`, false},
	} {
		out, status := run(t, bareMachine+c.script)
		if status == 0 || !regexp.MustCompile("(?s)"+c.want).MatchString(out) {
			t.Errorf("%s: status %d, want a failure and %q\n%s", c.name, status, c.want, out)
		}
		if compiles := strings.Contains(out, "COMPILES"); compiles != c.compiles {
			t.Errorf("%s: compiles is %t, want %t\n%s", c.name, compiles, c.compiles, out)
		}
	}
}
