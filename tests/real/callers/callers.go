package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
)

// caller is a program that runs CNI plugins.
type caller struct {
	name    string
	version string   // version that it chooses from our lists
	sends   []string // verbs that it calls; `programs adopt` calls the others
	refused []string // verbs that it also calls when the plugin must refuse
	// The caller also sends a DEL without a result. The reference firewall plugin needs the
	// result to find its rules, so it leaves them.
	spoilsCache bool
	run         func(s *session) error
}

var callers = []caller{
	{name: "cnitool-1.3.1", version: "1.1.0", sends: []string{"STATUS", "ADD", "CHECK", "GC", "DEL"}, run: cnitool},
	{name: "libcni-1.3.1", version: "1.1.0", sends: verbs, refused: []string{"ADD", "CHECK"}, spoilsCache: true, run: libcni},
	{name: "go-cni-1.1.15", version: "1.1.0", sends: []string{"STATUS", "ADD", "CHECK", "DEL"}, run: gocni},
	{name: "ctr-1.6", version: "1.0.0", sends: []string{"ADD", "DEL"}, run: ctr},
	{name: "podman-4.3", version: "1.0.0", sends: []string{"VERSION", "ADD", "DEL"}, run: podman},
	{name: "cri-containerd-1.6", version: "1.0.0", sends: []string{"ADD", "DEL"}, run: func(s *session) error { return s.cri("/usr/bin") }},
	{name: "cri-containerd-2", version: "1.1.0", sends: []string{"STATUS", "ADD", "DEL"}, run: func(s *session) error { return s.cri(s.bin + "/containerd2") }},
}

// is checks that the Debian package has this version.
func is(program, version string) error {
	out, err := exec.Command(program, "--version").Output()
	if err != nil || !strings.Contains(string(out), " "+version) {
		return fmt.Errorf("want %s %s, it says %q: %w", program, version, out, err)
	}
	return nil
}

// cnitool calls every verb for one namespace. The last GC and DEL come after the namespace
// is deleted.
func cnitool(s *session) error {
	ns, err := s.netns("cnitool")
	for _, verb := range []string{"status", "add", "check", "del", "add", "gc", "del"} { // GC of libcni first deletes every cached attachment
		if err != nil {
			return err
		}
		if verb == "gc" {
			err = netlab.RemoveNamespace("cnitool")
		}
		cmd := s.command(s.bin+"/callers/cnitool", verb, "mknet", ns)
		cmd.Env = append(cmd.Env, "NETCONFPATH="+s.conf, "CNI_ARGS=IgnoreUnknown=1;K8S_POD_NAME=p1",
			`CAP_ARGS={"portMappings":[{"hostPort":8080,"containerPort":80,"protocol":"tcp"}]}`)
		err = errors.Join(err, s.finish(cmd))
	}
	return err
}

// program runs one of tests/real/callers/programs with the network list.
func (s *session) program(name string, args ...string) error {
	return s.run(s.bin+"/callers/programs", append([]string{name, s.list()}, args...)...)
}

func libcni(s *session) error {
	a, err1 := s.netns("libcni-a")
	b, err2 := s.netns("libcni-b")
	return errors.Join(err1, err2, s.program("libcni", a, b), netlab.RemoveNamespace("libcni-a"), netlab.RemoveNamespace("libcni-b"))
}

func gocni(s *session) error {
	ns, err := s.netns("gocni")
	return errors.Join(err, s.program("gocni", ns), netlab.RemoveNamespace("gocni"))
}

// ctr expects plugins and the list in fixed folders. It sends DEL only in the foreground,
// so adopt must run while the container runs.
func ctr(s *session) error {
	for to, from := range map[string]string{"/opt/cni/bin": s.plugins, "/etc/cni/net.d": s.conf} {
		if err := errors.Join(os.MkdirAll(to, 0o755), unix.Mount(from, to, "", unix.MS_BIND, "")); err != nil {
			return fmt.Errorf("bind %s: %w", to, err)
		}
		s.mounts = append(s.mounts, to)
	}
	rootfs, err := s.rootfs()
	if err != nil {
		return err
	}
	d, socket, err := s.containerd("/usr/bin")
	if err != nil {
		return err
	}
	container, err := process.StartReady(s.dir+"/ctr.log", s.command("ctr", "-a", socket, "run", "--rm", "--cni", "--rootfs", rootfs, "ctr-"+s.mode,
		"/bin/sh", "-c", "ip link show dev eth0 && touch /up && until [ -e /done ]; do sleep 0.1; done"), func() error {
		_, err := os.Stat(rootfs + "/up")
		return err
	})
	if err == nil {
		err = errors.Join(s.program("adopt"), os.WriteFile(rootfs+"/done", nil, 0o644), container.Wait())
	}
	return errors.Join(err, d.Stop())
}

// configurePodman makes podman use CNI with these folders.
func configurePodman(plugins, networks string) error {
	const policy = `{"default":[{"type":"insecureAcceptAnything"}]}`
	conf := fmt.Sprintf(`[containers]
default_ulimits = ["nofile=1024:4096","nproc=1000:1000"]
[network]
network_backend = "cni"
cni_plugin_dirs = [%q]
network_config_dir = %q
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
`, plugins, networks)
	return errors.Join(os.WriteFile("/etc/containers/containers.conf", []byte(conf), 0o644), os.WriteFile("/etc/containers/policy.json", []byte(policy), 0o644))
}

// podman runs, reloads, disconnects and connects containers.
func podman(s *session) error {
	rootfs, err := s.rootfs()
	err = errors.Join(err, is("podman", "4.3."), configurePodman(s.plugins, s.conf))
	do := func(line string) error {
		return s.run("podman", append([]string{"--root", s.dir + "/root", "--runroot", s.dir + "/runroot"}, strings.Fields(line)...)...)
	}
	defer func() { _ = do("rm -f -a -t 0") }() // if a step has failed
	for _, line := range []string{
		"run --rm --network mknet -p 8085:80 --rootfs " + rootfs + " /bin/ip link show dev eth0",
		"run -d --network mknet --name mk --rootfs " + rootfs + " /bin/sleep 600",
		"exec mk /bin/ip link show dev eth0",
		"adopt",
		"network reload mk",
		"exec mk /bin/ip link show dev eth0",
		"network disconnect mknet mk",
		"network connect mknet mk",
		"rm -f -t 0 mk",
	} {
		if err != nil {
			return err
		}
		if line == "adopt" {
			err = s.program("adopt")
		} else {
			err = do(line)
		}
	}
	return err
}

// cri runs a pod like kubelet, with the containerd in a folder.
func (s *session) cri(folder string) error {
	image, err := s.image()
	if err != nil {
		return err
	}
	d, socket, err := s.containerd(folder)
	if err != nil {
		return err
	}
	args := []string{"-a", socket, "-n", "k8s.io", "images", "import", image}
	if folder != "/usr/bin" {
		args = append(args, "--local") // containerd 2 would use its transfer service
	}
	return errors.Join(s.run(folder+"/ctr", args...), s.program("cri", socket, imageName), d.Stop())
}

// containerdConfig has the format of containerd 1.6, which version 2 also reads.
const containerdConfig = `version = 2
root = "DIR/root"
state = "DIR/state"
[grpc]
  address = "DIR/containerd.sock"
[ttrpc]
  address = "DIR/containerd.sock.ttrpc"
[plugins."io.containerd.internal.v1.opt"]
  path = "DIR/opt"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "` + pauseName + `"
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".containerd]
    snapshotter = "overlayfs"
    default_runtime_name = "runc"
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
      runtime_type = "io.containerd.runc.v2"
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "DIR/bin"
    conf_dir = "DIR/net.d"
`

// containerd starts the containerd in a folder and returns its socket.
func (s *session) containerd(folder string) (*process.Process, string, error) {
	if folder == "/usr/bin" {
		if err := is("containerd", "1.6."); err != nil {
			return nil, "", err
		}
	}
	config, socket := s.dir+"/containerd.toml", s.dir+"/containerd.sock"
	if err := os.WriteFile(config, []byte(strings.ReplaceAll(containerdConfig, "DIR", s.dir)), 0o644); err != nil {
		return nil, "", err
	}
	cmd := s.command(folder+"/containerd", "-c", config)
	cmd.Env = append(cmd.Env, "PATH="+folder+":"+os.Getenv("PATH")) // for its shim
	d, err := process.StartReady(s.dir+"/containerd.log", cmd, process.Listens(socket))
	return d, socket, err
}

// All pods use one image, a busybox. It is also their pause image.
const (
	imageName = "docker.io/library/busybox:latest"
	pauseName = "registry.k8s.io/pause:3.10"
)

// rootfs makes the image's files and returns their folder.
func (s *session) rootfs() (string, error) {
	dir := s.dir + "/rootfs"
	err := s.run("sh", "-ec", `mkdir -p "$0"/bin "$0"/etc "$0"/proc "$0"/sys "$0"/dev "$0"/tmp "$0"/run
`+netlab.CopyBusybox(`"$0"`)+`
for name in sh sleep ip cat touch ping nc echo httpd wget; do ln -sf busybox "$0"/bin/$name; done`, dir)
	return dir, err
}

// image writes the files as a `docker save` archive, with both names.
func (s *session) image() (string, error) {
	rootfs, err := s.rootfs()
	if err != nil {
		return "", err
	}
	if err := s.run("tar", "-C", rootfs, "-cf", s.dir+"/layer.tar", "."); err != nil {
		return "", err
	}
	layer, err := os.ReadFile(s.dir + "/layer.tar")
	if err != nil {
		return "", err
	}
	config := fmt.Sprintf(`{"architecture":%q,"os":"linux","config":{"Cmd":["/bin/sleep","3600"],"Env":["PATH=/bin"]},"rootfs":{"type":"layers","diff_ids":["sha256:%x"]}}`, runtime.GOARCH, sha256.Sum256(layer))
	manifest := fmt.Sprintf(`[{"Config":"config.json","RepoTags":[%q,%q],"Layers":["layer.tar"]}]`, imageName, pauseName)
	return s.dir + "/image.tar", errors.Join(
		os.WriteFile(s.dir+"/config.json", []byte(config), 0o644), os.WriteFile(s.dir+"/manifest.json", []byte(manifest), 0o644),
		s.run("tar", "-C", s.dir, "-cf", s.dir+"/image.tar", "manifest.json", "config.json", "layer.tar"))
}
