//go:build twokernel

package twokernel

import (
	"flag"
	"fmt"
	"regexp"
	"testing"
	"time"

	"mknet/tests/lab/jobs"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

var (
	jobLimit = flag.Duration("job-limit", 20*time.Minute, "time after which a job counts as hung")
	fewJobs  = flag.Bool("few-jobs", false, "play only the rows of the table that are marked Short")
)

// project is the working directory of a job.
const project = "/var/lib/project"

// sites adds TLS, a git repository and a Debian package to example.org.
const sites = `set -e
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=example.org \
	-addext subjectAltName=DNS:example.org -keyout key.pem -out ca.pem 2> /dev/null
ip -n internet link set lo up
ip netns exec internet socat OPENSSL-LISTEN:443,fork,reuseaddr,cert=ca.pem,key=key.pem,verify=0 TCP:127.0.0.1:80 &> tls.log &
git init -q source; echo in the repository > source/file; git -C source add file
git -C source -c user.name=test -c user.email=test@example.org commit -qm one
git clone -q --bare source site/r.git; git -C site/r.git update-server-info
install -d -m 755 greeting/DEBIAN site/debian; deb=site/debian/greeting.deb
printf '%s\n' 'Package: greeting' 'Version: 1' 'Architecture: all' 'Maintainer: test' 'Description: test' \
	> greeting/DEBIAN/control
dpkg-deb --build greeting $deb > /dev/null; sum=$(sha256sum < $deb)
printf '%s\n' "$(cat greeting/DEBIAN/control)" 'Filename: ./greeting.deb' \
	"Size: $(stat -c %s $deb)" "SHA256: ${sum%% *}" > site/debian/Packages`

// ownLauncher is a user's own way to a job with the host's programs: one archive, and a file server of root.
const ownLauncher = `#!/bin/bash
exec unshare --mount bash -ec '
umask 022; root=$(mktemp -d /run/root-XXXXXX); mount -t tmpfs -o mode=755 root $root
mkdir -p $root/{usr,etc,tmp,run} "$root$PWD"; ln -s usr/{bin,sbin,lib,lib64} $root; cp /etc/{passwd,group} $root/etc
mount -o bind,ro /usr $root/usr; mount --bind . "$root$PWD"; chmod 1777 $root/tmp
if [ -x /usr/libexec/virtiofsd ]; then /usr/libexec/virtiofsd --socket-path $root.sock --shared-dir $root --sandbox chroot &
else /usr/lib/qemu/virtiofsd --socket-path=$root.sock -o source=$root,sandbox=chroot --rlimit-nofile=0 & fi
until [ -S $root.sock ]; do sleep 0.05; done
exec "$@" -smp 1,maxcpus=2 -chardev socket,id=files,path=$root.sock \
	-device vhost-user-fs-pci,chardev=files,tag=host' - "$@"`

func accelerator() string {
	if netlab.HasKVM() {
		return "kvm"
	}
	return "tcg"
}

// qemu returns the launcher of an archive, with the tests' vsock device.
func (h *host) qemu(archive, words string) string {
	return "qemu-system-x86_64 -accel " + accelerator() + " -nodefaults -display none -serial stdio -no-reboot " +
		"-chardev socket,id=vsock,path=/run/vsock.qemu -device vhost-user-vsock-pci,chardev=vsock " +
		"-M memory-backend=memory -object memory-backend-memfd,id=memory,size=512M,share=on " +
		"-kernel " + h.kernel + "/../vmlinuz -initrd " + archive +
		" -append 'console=ttyS0 quiet panic=-1 no_timer_check {cmdline} " + words + "'"
}

// childRun begins a command for that launcher.
const childRun = "mknetd child run web --boot-timeout 0 --agent hvsock:///run/vsock:1023 "

// withJob starts mknetd, and makes the command `job` of the table.
func withJob(t *testing.T, way string) *host {
	t.Helper()
	h := privateHost(t)
	h.write("/etc/mknetd/config.yaml", "pools: [{name: pods, prefix: 10.66.0.0/16}]")
	h.serve("mknetd")
	h.do("(" + sites + "\n); home=$PWD; mkdir -p /run/bin; PATH=$PATH:/run/bin")
	netlab.Must(t, netlab.EmptyDirectory(project, 0o755))
	var script string
	switch way {
	case "run":
		script = `exec mknetd run -u 65534 "$@"`
	case "run --child":
		script = `exec mknetd run -u 65534 --child --kernel ` + h.kernel + `/.. "$@"`
	case "child run --exec":
		h.do("mknetd child initrd --kernel " + h.kernel + " --module virtiofs > /run/any.cpio")
		h.write("/run/bin/own-launcher", ownLauncher)
		// A clock that is years off must not matter.
		script = jobs.ExecWords + "exec " + childRun + `-u 65534 -w "$PWD" -e ODD "${flags[@]}" --exec "$command" -- ` +
			"own-launcher " + h.qemu("/run/any.cpio", "root=host rootfstype=virtiofs rw") + " -rtc base=2001-01-01"
	}
	h.write("/run/bin/job", "#!/bin/bash\n"+script)
	return h
}

// emulationNote matches the lines by which `run --child` differs from the other ways. They depend on the host.
var emulationNote = regexp.MustCompile(`(?m)^mknetd: (note: the child is emulated|warning: with this virtiofsd).*\n`)

// play runs a script of the table, and compares its output.
func (h *host) play(t *testing.T, script, want string) {
	t.Helper()
	parent := h.t
	h.t = t
	defer func() { h.t = parent }()
	h.write("/run/case", jobs.Prelude+script)
	h.do("dir=$(mktemp -d " + project + "/XXXXXX); chmod 777 $dir; install -m 644 $home/ca.pem $dir")
	output, _ := h.try(fmt.Sprintf("(cd $dir && timeout %.0f bash /run/case || [ $? != 124 ] || tail out err); rm -rf $dir",
		jobLimit.Seconds()))
	if emulationNote.ReplaceAllString(output, "") != want {
		t.Errorf("got\n%s\nwant\n%s", output, want)
	}
	h.do(`! mknetd endpoints | grep -E 'run-|web'`)
	h.do(`! cat /proc/[0-9]*/cmdline 2> /dev/null | tr '\0' ' ' | grep -E 'qem[u]|virtiof[s]|vhost-devic[e]|mk-shi[m]'`)
}

// playTable plays the table of jobs, or only its short rows.
func playTable(t *testing.T, h *host, onlyShort bool) {
	for _, job := range jobs.Table(100 << 20) {
		if job.Short || !onlyShort {
			t.Run(job.Name, func(t *testing.T) { h.play(t, job.Script, job.Want) })
		}
	}
}

func TestJobsUnderRun(t *testing.T)       { playTable(t, withJob(t, "run"), *fewJobs) }
func TestJobsUnderRunChild(t *testing.T)  { playTable(t, withJob(t, "run --child"), *fewJobs) }
func TestJobsUnderChildExec(t *testing.T) { playTable(t, withJob(t, "child run --exec"), *fewJobs) }

// With KVM a child has several CPUs, so the agent, the job and the drivers run at the same time.
func TestJobsOnTwoCPUs(t *testing.T) {
	h := withJob(t, "run --child")
	qemu := h.do("command -v qemu-system-x86_64")
	h.write(project+"/bin/qemu-system-x86_64", "#!/bin/sh\nexec "+qemu+` "$@" -smp 2`) // the last -smp wins
	h.do("PATH=" + project + "/bin:$PATH")
	h.play(t, "job -- nproc", "2")
	playTable(t, h, !suite.IsLong())
}
