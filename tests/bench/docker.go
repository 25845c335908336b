package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"mknet/tests/bench/report"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
	"mknet/tests/real/callers/engines"
)

// dockerCommand is the first argument of a private host with dockerd and mknetd.
const dockerCommand = "docker-host"

const portsSuffix = "-ports"

// benchDocker compares a network of mknet that has a list with a bridge network, in one dockerd.
func benchDocker(o options) (figures report.Figures, err error) {
	w, err := netlab.StartWorker(dockerCommand, o.bin)
	if err != nil {
		return nil, err
	}
	networks := []string{"docker-mknet", "docker-bridge"}
	many := []string{networks[0] + portsSuffix, networks[1] + portsSuffix}
	ask := func(variant string) (s report.Sample, err error) { return s, w.Ask(variant, &s) }
	rounds, errPlain := o.finer().measure(networks, ask)
	o.rounds = 1 // the bridge takes minutes
	withPorts, errPorts := o.measure(many, ask)
	figures.Compare(rounds, "A container of Docker", networks[1], networks, []report.Column{
		{Measure: "start", Head: "start ms", Format: "%.0f", Unit: "ms", Compare: true},
		{Measure: "remove", Head: "rm -f ms", Format: "%.0f", Unit: "ms", Compare: true},
	})
	figures.Compare(withPorts, "The same with 1,000 published ports", many[1], many, []report.Column{
		{Measure: "start", Head: "start ms", Format: "%.0f", Unit: "ms", Compare: true},
	})
	figures.Judge(map[string]report.Goal{
		"docker-mknet.start/docker-bridge":             atMost(1),
		"docker-mknet-ports.start/docker-bridge-ports": atMost(1),
	})
	return figures, errors.Join(errPlain, errPorts, w.Close())
}

func serveDocker(bin string) int {
	if err := runDocker(bin); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		return 1
	}
	return 0
}

// runDocker takes the directory that install has made in bin/.
func runDocker(bin string) error {
	if err := errors.Join(netlab.AddUplink(), engines.Prepare(filepath.Join(bin, "../engines/bin"))); err != nil {
		return err
	}
	if _, err := process.StartDaemon(bin+"/mknetd", nodeDir, ""); err != nil {
		return err
	}
	names := exec.Command(bin+"/mknetd", "names", "--config", nodeDir+"/config.yaml")
	if _, err := process.StartReady(nodeDir+"/names.log", names, process.Listens(nodeDir+"/mknetd.sock.names")); err != nil {
		return err
	}
	dockerd, err := engines.StartDockerd(nodeDir + "/dockerd.log")
	if err != nil {
		return err
	}
	_, err = netlab.Try("sh", "-ec", "docker network create docker-bridge; docker network create -d mknet -o allow=example.org docker-mknet")
	if err = errors.Join(err, engines.Import("docker")); err == nil {
		netlab.Work(timeContainer)
	}
	return errors.Join(err, dockerd.Stop())
}

func timeContainer(variant string) (report.Sample, error) {
	network, withPorts := strings.CutSuffix(variant, portsSuffix)
	run := []string{"run", "-d", "--name", "job", "--network", network}
	if withPorts {
		run = append(run, "-p", "9000-9999:9000-9999/udp")
	}
	s := report.Sample{}
	timed := func(measure string, args ...string) error {
		begin := time.Now()
		said, err := exec.Command("docker", args...).CombinedOutput()
		s[measure] = float64(time.Since(begin).Microseconds()) / 1000
		if err != nil {
			return fmt.Errorf("docker %s: %w: %s", args[0], err, said)
		}
		return nil
	}
	return s, errors.Join(timed("start", append(run, engines.Image, "sleep", "60")...), timed("remove", "rm", "-f", "job"))
}
