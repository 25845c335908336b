//go:build twokernel

package twokernel

import (
	_ "embed"
	"strings"
	"testing"
)

//go:embed testdata/together.py
var togetherScript string

//go:embed testdata/rows.py
var rowsScript string

const (
	together = `git init -q; mkdir -p ../named/deep ../outside; touch ../single; chown -R 65534:65534 . ../{named,single,outside}
GIVEN=../outside HOME=/nonexistent /usr/bin/python3 /run/together.py $mode job $flags \
	--allow-write .git --allow-write ../named --allow-write ../single -- 2> err
grep -oE 'Error.*|mmap fails|job (uses|cannot open) the database "[^"]*' err | sed 's|".*/||'`

	cachedPrograms = "a second start reads the program again: False\n"
	rereadPrograms = "a second start reads the program again: True\n"

	readOnlyFiles = `read-only, before: (['old', 'old'], b'old', b'old', 0, [False, True], ['removed'])
read-only, after: (['new', 'new'], b'new', b'new', 1, [True, False], ['added'])
`
	freshFiles = `stale after a rename: 0 0
stale after a write: 0
an open file grows: b'more'
mode: 0o100604
names: (False, True, True)
lost commits: [] True
`
	temporaryTable = "SQLite has a temporary directory: True\n"
	wholeDatabases = `a mapped file arrives: True
the host reads the job's database: database is locked
a second writer in the job: 0
after its close: [1, 2, 3]
the job opens the host's database: fails
the host's log stays: True
after its close: [(1,), (2,)]
the host beside a reader in the job: database is locked
after a reader that leaves its log: [1, 2]
a replaced database: 1
status and rows: 0 [1, 2, 3, 4]
`
	databaseWarnings = "job cannot open the database hosts.db"
)

// hasNewerServer reports whether virtiofsd is the successor of QEMU's.
func (h *host) hasNewerServer() bool {
	return h.do("PATH=$PATH:/usr/libexec command -v virtiofsd || true") != ""
}

// cannotMap reports whether the child is Linux 6.1 behind the newer virtiofsd. That pair has no shared mmap.
func (h *host) cannotMap() bool {
	return h.hasNewerServer() && strings.HasPrefix(h.do("ls "+h.kernel+"/lib/modules"), "6.1.")
}

// workTogether plays together.py. first is its output about programs and read-only files.
func (h *host) workTogether(t *testing.T, flags, first string) {
	h.write("/run/together.py", togetherScript)
	script := "flags=" + flags + "; " + together
	if h.cannotMap() {
		h.play(t, "mode=unmapped; "+script, first+freshFiles+temporaryTable+"mmap fails")
		return
	}
	h.play(t, "mode=mapped; "+script, first+freshFiles+temporaryTable+wholeDatabases+databaseWarnings)
}

func TestFilesOfSQLite(t *testing.T) {
	h := withJob(t, "run --child")
	h.write("/run/rows.py", rowsScript)
	modes := "delete truncate persist memory off"
	if !h.cannotMap() {
		modes += " wal"
	}
	h.play(t, "/usr/bin/python3 /run/rows.py "+modes+" 2> err || cat err", `confirmed rows that are lost: []
sides that never wrote: []
the host keeps a database open, and writes after the job's close: True
a job alone fills an empty file: True
jobs share a lock file: True
the mode of a new database: 0o640`)
}

func TestFilesOfJobAndUser(t *testing.T) {
	h := withJob(t, "run --child")
	if !h.hasNewerServer() {
		h.workTogether(t, "", cachedPrograms+readOnlyFiles)
		return
	}
	h.workTogether(t, "", rereadPrograms+readOnlyFiles)
	h.workTogether(t, "--cache-files", cachedPrograms)
}

// The command that release 0.7 has printed has one file server.
func TestFilesOnOneDevice(t *testing.T) {
	h := withJob(t, "run --child")
	h.do("mv /run/bin/job /run/bin/preset")
	h.write("/run/bin/job", `#!/bin/bash
eval "words=($(preset --print-command "$@"))"
for i in "${!words[@]}"; do [[ ${words[i]} != *=writable* ]] || unset "words[i-1]" "words[i]"; done
exec "${words[@]}"`)
	h.workTogether(t, "", rereadPrograms+readOnlyFiles)
}

// fewDescriptors runs a command as in a container, where root cannot raise its limit.
const fewDescriptors = `limited() { prlimit --nofile=1024:1024 setpriv --bounding-set -sys_resource "$@"; }
umask 022; fill() { mkdir $1; (cd $1; seq $2 | xargs touch); }
`

func TestFilesInTrouble(t *testing.T) {
	h := withJob(t, "run --child")
	cases{
		{
			"a mapped file on a full disk",
			`mkdir 'a disk'; mount -t tmpfs -o size=1m,mode=777 small 'a disk'
job -- /usr/bin/python3 -Sc 'import mmap
with open("a disk/file", "w+b") as file:
	file.truncate(2 << 20)
	mapped = mmap.mmap(file.fileno(), 0)
mapped.write(b"x" * (2 << 20))' 2> err; echo $?; grep -o 'a disk" is lost.*' err; umount 'a disk'`,
			"125\na disk\" is lost: no space left on device",
		},
		{
			"a job that knows of the full disk keeps its status",
			`mkdir disk; mount -t tmpfs -o size=1m,mode=777 small disk
job -- sh -c 'head -c 2M /dev/zero > disk/file || echo full' 2> err; echo $?; umount disk`,
			"full\n0",
		},
		{
			"more files than descriptors",
			fewDescriptors + `fill ../many 1500
limited job -- sh -c 'for file in ../many/*; do [ -f $file ]; done; true' 2> err; echo $?; grep -o 'limit of 1024' err`,
			"125\nlimit of 1024",
		},
		{
			"a lack of descriptors that has passed",
			fewDescriptors + `echo > file
limited job -- bash -c '(ulimit -n 2000; while exec {fd}< file; do :; done); sleep 2' 2> err; echo $?; grep -o 'limit of 1024' err`,
			"125\nlimit of 1024",
		},
		{
			"nearly as many files as descriptors",
			fewDescriptors + `count=850; PATH=$PATH:/usr/libexec command -v virtiofsd > /dev/null && count=250
fill ../enough $count; limited job -- sh -ec 'for file in ../enough/*; do [ -f $file ]; done'; echo $?`,
			"0",
		},
	}.play(t, h)
}
