//go:build twokernel

package twokernel

import (
	_ "embed"
	"testing"
)

//go:embed testdata/root.sh
var rootScript string

// rootsProject has a container's bundle, secrets, a site beside the listed one, and a kernel as dpkg -x leaves it.
const rootsProject = `umask 022; git init -q; mkdir -p ../hidden ../outside bundle/rootfs/usr; echo secret | tee ../hidden/key > ../roots
echo unchanged > ../outside/file; chmod 600 ../roots; ln -s usr/{bin,lib,lib64} bundle/rootfs
echo '{"ociVersion": "1.0.2", "root": {"path": "rootfs"}, "process": {"args": ["/bin/sh", "-c", "echo $$"], "cwd": "/"},
	"mounts": [{"destination": "/proc", "type": "proc"}, {"destination": "/dev", "type": "tmpfs"},
		{"destination": "/usr", "source": "/usr", "options": ["rbind"]}],
	"linux": {"namespaces": [{"type": "pid"}, {"type": "mount"}, {"type": "network"}]}}' > bundle/config.json
chown -R 65534:65534 . ../outside
ip -n internet addr add 203.0.113.8/24 dev inet0; busybox wget -qO /dev/null http://203.0.113.8/ || echo no control
cp -r $kernel ../package; cp $kernel/../vmlinuz ../package; rm -f ../package/lib/modules/*/modules.{dep*,*.bin,alias,devname}
`

func TestRootOfItsKernel(t *testing.T) {
	h := withJob(t, "run --child")
	h.write(project+"/root.sh", rootScript)
	h.play(t, "kernel="+h.kernel+"; "+rootsProject+`
GIVEN=../outside job --user root --kernel ../package --allow-write .git --hide ../hidden --allow example.org:80 -- \
	sh ../root.sh 2> err || cat err
stat -c %u:%g made made/* | xargs; ls ../outside; stat -c %a ../outside/file; cat ../outside/file
ls linked .git/hooks/pre-commit ../package/lib/modules/*/modules.dep 2> /dev/null
find "$(grep -oP 'stay in \K[^ ]*' err)" -name result -printf '%P ' -exec cat {} +`,
		`0
git
files
dmesg
modprobe
nft
overlay
loop
fuse
container
the page of the site
sees the sandbox
65534:65534 65534:65534 65534:65534
file
644
unchanged
tmp/result saved`)
	h.do("! grep unlisted $home/web.log")
}

func TestMemoryOfAJob(t *testing.T) {
	const hog = "dd if=/dev/zero of=/dev/null bs=200M count=1 status=none"
	cases{
		{
			"a kill for memory is told, also if the job goes on",
			`job --memory 256M -- sh -c 'head -c 60M /dev/zero > /dev/shm/held; ` + hog + `; echo $?; rm /dev/shm/held' 2> err
echo $?; grep -oE 'killed 1 process|--memory' err`,
			"137\n0\nkilled 1 process\n--memory",
		},
		{
			"a container's own limit and a plain kill are not",
			`job --user 0 -- sh -c 'cd /sys/fs/cgroup; echo +memory > cgroup.subtree_control; mkdir a; echo 20M > a/memory.max
(echo 0 > a/cgroup.procs; exec ` + hog + `); echo $?; kill -KILL $$' 2> err; echo $?; grep memory err`,
			"137\n137",
		},
	}.play(t, withJob(t, "run --child"))
}
