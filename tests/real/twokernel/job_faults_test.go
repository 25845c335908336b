//go:build twokernel

package twokernel

import (
	"testing"

	"mknet/tests/lab/netlab"
)

// cases have no counterpart on the host. Their scripts are those of package jobs.
type cases []struct{ name, script, want string }

func (all cases) play(t *testing.T, h *host) {
	for _, c := range all {
		t.Run(c.name, func(t *testing.T) { h.play(t, c.script, c.want) })
	}
}

// deaf starts a job that ignores SIGTERM.
const deaf = `: > out; job $flags -- sh -c 'trap "echo term" TERM; echo ready; while :; do sleep 0.2 & wait; done' > out 2> err &
await 'grep -q ready out'
`

func TestFaultsOfAJob(t *testing.T) {
	cases{
		{
			"shims die in both streams",
			`head -c 30M /dev/urandom > in; : > out
job -- cat < in > out 2> err & job=$!
for size in 1 8 16; do await "[ \$(stat -c %s out) -gt ${size}000000 ]"; kill -KILL $(busybox pidof mk-shim); done
wait $job; echo $?; cmp in out && echo equal; grep -c -m 1 'gets a new mk-shim' err`,
			"0\nequal\n1",
		},
		{
			"packets go on while the reader pauses",
			`job --allow example.org:80 -- sh -c 'head -c 8000000 /dev/zero & sleep 1; curl -sS example.org > page; wait' 2> err |
	{ await '[ -s page ]'; wc -c; }; cat page`,
			"8000000\nthe page of the site",
		},
		{
			"the grace time ends",
			"flags='--stop-timeout 3s'\n" + deaf + `kill $!; wait $!; echo $?; grep -c 'has not ended 3s after SIGTERM' err`,
			"143\n1",
		},
		{
			"a second signal cuts the power",
			"flags='--stop-timeout 1h'\n" + deaf + `kill $!; await 'grep -q term out'; sleep 1; kill $!; wait $!; echo $?
grep -c 'second signal' err`,
			"143\n1",
		},
		{
			"the kernel panics",
			`job -u 0 -- sh -c 'echo c > /proc/sysrq-trigger' 2> err; echo $?; grep -o -e 'has crashed' -e 'sysrq triggered' err | sort -u`,
			"122\nhas crashed\nsysrq triggered",
		},
		{
			"the output's disk is full",
			`job -- echo result 2>&1 > /dev/full | grep -o 'stdout was cut short'; echo ${PIPESTATUS[0]}`,
			"stdout was cut short\n125",
		},
		{
			"the directory is missing",
			`job -w /nowhere -- true 2>&1 | grep -o 'no directory "/nowhere"'; echo ${PIPESTATUS[0]}`,
			"no directory \"/nowhere\"\n125",
		},
	}.play(t, withJob(t, "child run --exec"))
}

// stuck starts a job that fills one unread pipe with both outputs. pids finds the programs beside it by their names.
const stuck = `mkfifo pipe; exec 3<> pipe
pids() { ps -eo pid=,args= | awk -v name="$1" '$2 ~ name { print $1 }'; }
job $flags -- sh -c 'trap "" TERM HUP; echo > /tmp/dropped; head -c 100000 /dev/zero; touch ready; yes' &> pipe 3>&- &
await '[ -e ready ]'
`

// tests/node/child plays the whole cross of streams, faults and stops with a namespace.
func TestStopsWithAFullPipe(t *testing.T) {
	cases{
		{
			"paused file servers and the grace time",
			"flags='--stop-timeout 2s'\n" + stuck + `kill -STOP $(pids virtiofsd); kill $!; wait $!; echo $?`,
			"143",
		},
		{
			"a paused vsock server and QEMU, and a second signal",
			"flags='--stop-timeout 1h'\n" + stuck + `kill -STOP $(pids 'vhost-device|qemu-system')
kill $!; sleep 1; kill $!; wait $!; echo $?`,
			"143",
		},
		{
			"a dead vsock server and a signal",
			"flags='--stop-timeout 1h'\n" + stuck + `kill -KILL $(pids vhost-device); kill $!; wait $!; echo $?`,
			"143",
		},
		{
			"a paused first process and shim, and SIGKILL",
			stuck + `kill -STOP $(pids 'mknetd-run|mk-shim'); { kill -KILL $!; wait $!; } 2> /dev/null; echo $?
await '[ -z "$(pids "mknetd-run|mk-shim")" ] && ! mknetd endpoints | grep -q run-'`,
			"137",
		},
	}.play(t, withJob(t, "run --child"))
}

// The child's root must get no more from its file server than the job's user has in strict mode.
func TestSandboxOfAChild(t *testing.T) {
	h := withJob(t, "run --child")
	cases{
		{
			"the files of strict mode",
			`mkdir -m 777 ../open ../named; echo secret > ../roots; chmod 600 ../roots; git init -q .; chmod -R a+rwX .git
job --allow-write ../named -- sh -c 'for file in here ../named/file /tmp/private ../open/file .git/hooks/pre-commit; do
	(echo >> $file) 2> /dev/null && echo writes $file; done; cat ../roots 2> /dev/null' 2> /dev/null
ls ../open ../named /tmp/private 2> /dev/null | xargs`,
			"writes here\nwrites ../named/file\nwrites /tmp/private\n../named: file ../open:",
		},
		{
			"only harmless settings of git reach the host",
			`git init -q .; chown -R 65534:65534 .
job -- git config user.name Job 2>&1 | grep -o -e '--allow-write .git$'
job --allow-write .git -- sh -c 'git config user.name Job && git config core.fsmonitor program &&
	git config core.fsmonitor' 2> err
git config -f .git/config --get-regexp 'user|fsmonitor'; grep -o core.fsmonitor err`,
			"--allow-write .git\nprogram\nuser.name Job\ncore.fsmonitor",
		},
		{
			"secrets are hidden, and a failure names them first",
			`echo SECRET > ../.env; chmod 644 ../.env
GH_TOKEN=SECRET job -- sh -c 'printenv GH_TOKEN || cat ../.env 2> /dev/null' 2>&1 |
	without_note | head -n 2 | grep -o -e GH_TOKEN -e '/[.]env'
mv ../.env .; job -- true 2> err; echo $?; grep -c "'--show-secrets=.env' -- true" err`,
			"GH_TOKEN\n/.env\n125\n1",
		},
		{
			"only the given folders",
			`mkdir -p code/app code/lib code/other code/tool/bin; cd code; echo A=SECRET > lib/.env; echo MODE=dark > app/.env
for d in lib other tool; do echo $d > $d/a; done; cp /bin/sh tool/bin; chown -R 65534 .; chmod -R a+rX .; cd app
LIB=../lib job -- ../tool/bin/sh -c 'cat ../*/a ../other/a ../lib/.env .env 2>&1 | sed "s/.*: //"' 2> err
grep -c 'hidden from.*app/.env.*lib/.env' err`,
			"lib\ntool\nPermission denied\nPermission denied\nPermission denied\n1",
		},
		{
			"the user's groups count",
			`echo crew:x:4242:nobody >> /etc/group; echo for the crew > file; chown 0:4242 file; chmod 640 file
mkdir -m 770 crews; chown 0:4242 crews; echo for root > roots; chmod 640 roots
job -- sh -c 'cat file; echo new > crews/file; cat crews/file; cat roots 2> /dev/null; true'`,
			"for the crew\nnew",
		},
		{
			"a directory that the user cannot reach by its path",
			`mkdir -p -m 777 home/a/closed/tree home/a/closed/tree/project; chmod 700 home home/a/closed; chmod 755 home/a
echo hidden | tee home/file home/a/file > home/a/closed/tree/beside; chmod -R a+r home/file home/a
(cd home && seq 3 | job -- wc -l)
top=$PWD; cd home/a/closed/tree/project
job -- sh -c 'echo written > file; sed s/hidden/beside/ ../beside; touch ../new; cat $0/home/file $0/home/a/file' $top 2> /dev/null
cat file; ls ..`,
			"3\nbeside\nwritten\nbeside\nproject",
		},
		{
			"no program beside the child has a power, and none outlives SIGKILL",
			// SECURITY.md names the one capability that a thread of QEMU's virtiofsd keeps.
			deaf + `[ -x /usr/libexec/virtiofsd ] || setpcap='s/0100$/0000/'
for status in /proc/[0-9]*/status; do
	tr '\0' ' ' 2> /dev/null < ${status%/*}/cmdline | grep -qE '^[^ ]*(qemu|virtiofsd|vhost-device)' &&
		grep -hE '^(Uid|CapPrm|NoNewPrivs)' ${status%/*}/task/*/status
done | sed "$setpcap" | sort -u | xargs
kill -KILL $!; wait $! 2> /dev/null; await '! mknetd endpoints | grep -q run- && ! busybox pidof mk-shim qemu-system-x86_64 > /dev/null'`,
			"CapPrm: 0000000000000000 NoNewPrivs: 1 Uid: 65534 65534 65534 65534",
		},
		{
			"the host's name and extended attributes",
			`job -- /usr/bin/python3 -c 'import os
open("file", "w").write(os.uname().nodename)
os.setxattr("file", "user.a", b"b")'
[ "$(cat file)" = "$(uname -n)" ] && /usr/bin/python3 -c 'import os; print(os.getxattr("file", "user.a"))'`,
			"b'b'",
		},
		{
			"a paused child goes on after unanswered dials",
			`: > out; job -- sh -c 'echo ready; until [ -e end ]; do sleep 0.2; done; echo done' > out 2> err &
await 'grep -q ready out'; vmm=$(busybox pidof qemu-system-x86_64); kill -STOP $vmm
await 'mk-shim stats | grep -q "dial .*timed out"'; kill -CONT $vmm; touch end; wait $!; echo $?; cat out`,
			"0\nready\ndone",
		},
		{
			"a longer grace time",
			`: > out
job --stop-timeout 1h -- sh -c 'trap "sleep 12; exit 3" TERM; echo ready; while :; do sleep 0.2 & wait; done' > out 2> err &
await 'grep -q ready out'; kill $!; wait $!; echo $?`,
			"3",
		},
		{
			"errors name their cause, and no server's complaint",
			`job -- echo result 2>&1 > /dev/full | without_note | grep -c .
head -c 1M "$(job --print-command -- true | grep -o 'kernel=[^ '\'']*' | cut -d = -f 2)" > cut
job --kernel cut -- true 2>&1 | grep -o 'is cut short'`,
			"1\nis cut short",
		},
		{
			"the printed command does the same",
			`job --print-command --allow example.org:80 -- sh -c 'curl -sS example.org; echo "it'\''s $(id -u)" > file' > command
sh command 2> err; cat file`,
			"the page of the site\nit's 65534",
		},
	}.play(t, h)
}

func TestJobsUnderAnEmulator(t *testing.T) {
	netlab.Must(t, netlab.HideKVM())
	h := withJob(t, "run --child")
	cases{
		{
			"one line says that the child is emulated",
			`job -- echo result 2> err; grep -vc 'with this virtiofsd' err; grep -c 'is emulated.*/dev/kvm' err
job --print-command -- true 2>&1 > /dev/null | wc -l`,
			"result\n1\n1\n0",
		},
		{
			"the emulated CPU has x86-64-v3, and QEMU does not warn of it",
			`job -- /lib64/ld-linux-x86-64.so.2 --help | grep -o 'x86-64-v3 (supported'
cpu=$(job --print-command -- true | grep -o -e '-cpu [^ ]*' | tr -d "'")
echo quit | qemu-system-x86_64 -accel tcg $cpu -S -nodefaults -display none -monitor stdio > /dev/null; echo $?`,
			"x86-64-v3 (supported\n0",
		},
	}.play(t, h)
}

// The command of an archive stays on the console.
func TestCommandOnTheConsole(t *testing.T) {
	h := withJob(t, "run")
	pack := "mknetd child initrd --kernel " + h.kernel + " -- busybox sh -c "
	boot := " > child.cpio 2> /dev/null\nboot() { exec " + childRun + "-- " + h.qemu("child.cpio", `'"$1"'`) + "; }\n"
	cases{
		{
			"a signal reaches it",
			pack + `'trap "echo term; exit 5" TERM; echo ready; while :; do busybox sleep 0.2; done'` + boot +
				`: > out; set -m; boot < /dev/null > out 2> err & set +m
await 'grep -q ready out'; kill -TERM -- -$!; wait $!; echo $?; grep -o term out`,
			"5\nterm",
		},
		{
			"Ctrl-C reaches it",
			pack + `'trap "echo interrupted; exit 5" INT; echo ready; while :; do busybox sleep 0.2; done'` + boot +
				`export -f boot; : > out
{ await 'grep -q ready out'; printf '\3'; await '[ -e ended ]'; } | { SHELL=/bin/bash script -qec boot /dev/null > out; echo $?; touch ended; }
grep -o interrupted out`,
			"5\ninterrupted",
		},
		{
			"a slow reader gets its last line",
			pack + `'busybox seq 100001 108400; echo result'` + boot +
				`: > err; (boot < /dev/null 2> err) | { await 'grep -q online err'; await '! busybox pidof qemu-system-x86_64 > /dev/null'
	grep -c -e '^10' -e result; }; echo ${PIPESTATUS[0]}`,
			"8401\n0",
		},
		{
			"a cut archive",
			"head -c 3M /dev/zero > big; mknetd child initrd --kernel " + h.kernel + " --add big -- busybox true" + boot +
				`truncate -s -2M child.cpio; (boot < /dev/null 2>&1 > /dev/null) | grep -c 'has failed: .*MiB'; echo ${PIPESTATUS[0]}`,
			"1\n125",
		},
		{
			// Firecracker on x86 cannot power off either. An agent without a command ends at SIGTERM, as in a shutdown.
			// The init waits for the link and for the agent's end, because a busy host can stall the child for seconds.
			"a shutdown under a launcher that stays",
			`mkdir -p root/{sbin,bin,etc,proc,sys,dev,run,tmp}; ` + netlab.CopyBusybox("root") + `
cat > root/sbin/init <<'INIT'
#!/bin/busybox sh
busybox mount -t proc proc /proc
until busybox ip route | busybox grep -q default; do busybox sleep 0.2; done
busybox sleep 1; kill -TERM -1
while busybox pidof mk-agent > /dev/null; do busybox sleep 0.2; done
busybox sleep 3; busybox poweroff -f
INIT
chmod +x root/sbin/init; mke2fs -q -t ext4 -d root root.img 16M > /dev/null
mknetd child initrd --kernel ` + h.kernel + ` --module virtio_blk --module ext4 > child.cpio 2> /dev/null
` + childRun + "-- " + h.qemu("child.cpio", "root=/dev/vda ro acpi=off") + ` -drive file=root.img,format=raw,if=virtio \
	< /dev/null 2>&1 | grep -o 'has shut down'; echo ${PIPESTATUS[0]}`,
			"has shut down\n0",
		},
	}.play(t, h)
}
