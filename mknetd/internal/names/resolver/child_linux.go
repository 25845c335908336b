package resolver

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cilium/ebpf"

	"mknet/internal/linux/confined"
	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/mknetd/internal/kernel/datapath/listed"
)

// child is the parent's end of a worker.
type child struct {
	worker      *confined.Worker // close it, and the worker finishes its queries and ends
	lock        learned.Lock
	pin         os.FileInfo // of the map learned, which is new after a purge
	servers     []netip.AddrPort
	connections int // maps
}

// connectionMaps returns the maps in which connections keep their names. Those of IPv6 come with
// the first dual-stack endpoint.
func connectionMaps(mapsDir string) []string {
	names := []string{"policy_conntrack", "policy_overflow", "policy_conntrack6", "policy_overflow6"}
	for _, name := range names[2:] {
		if _, err := os.Stat(filepath.Join(mapsDir, name)); err != nil {
			return names[:2]
		}
	}
	return names
}

// startChild starts a worker. The error is os.ErrNotExist if no rule has had a name yet.
func startChild(mapsDir string, s *sockets, settings Settings) (*child, error) {
	pin, err := os.Stat(filepath.Join(mapsDir, "learned"))
	if err != nil {
		return nil, err
	}
	maps, err := learned.Open(mapsDir)
	if err != nil {
		return nil, err
	}
	defer maps.Close()
	var pinned []*ebpf.Map
	for _, name := range connectionMaps(mapsDir) {
		m, err := ebpf.LoadPinnedMap(filepath.Join(mapsDir, name), &ebpf.LoadPinOptions{ReadOnly: true})
		if err != nil {
			return nil, fmt.Errorf("map %s: %w", name, err)
		}
		defer m.Close()
		pinned = append(pinned, m)
	}
	stub, err := loadStub(mapsDir)
	if err != nil {
		return nil, err
	}
	defer stub.Close()

	c := &child{pin: pin, servers: settings.Servers, connections: len(pinned)}
	if c.lock.File, err = os.OpenFile(fmt.Sprint("/proc/self/fd/", s.lock.Fd()), os.O_RDWR, 0); err != nil {
		return nil, err
	}
	fds := []int{int(c.lock.Fd()), stub.FD(), maps.Learned.FD(), maps.Names.FD(), s.lookups[0]}
	for _, m := range pinned {
		fds = append(fds, m.FD())
	}
	c.worker, err = confined.Start(WorkerName, []string{"GOMAXPROCS=1", "GOGC=300"}, append(fds, s.ports()...)...)
	if err != nil {
		return nil, errors.Join(err, c.lock.Close())
	}
	if len(settings.Proxy) > 0 {
		text, _ := os.ReadFile(hostsFile) // a host needs none
		settings.Hosts = string(text)
	}
	c.send(orders{settings, maps.Secret, c.connections, len(s.ports()) / 2})
	return c, nil
}

// loadStub loads the program that asks the policy about a name. Close it.
func loadStub(mapsDir string) (*ebpf.Program, error) {
	programs, err := ebpf.LoadPinnedMap(filepath.Join(mapsDir, "host_programs"), nil)
	if err != nil {
		return nil, fmt.Errorf("map host_programs: %w", err)
	}
	defer programs.Close()
	stub, err := listed.Stub(programs)
	if err != nil {
		return nil, fmt.Errorf("load the program that asks the policy: %w", err)
	}
	return stub, nil
}

// send hangs up if the worker does not take the message. Then it ends and is replaced.
func (c *child) send(message any) {
	if c.worker.SetWriteDeadline(time.Now().Add(controlTime)) != nil || json.NewEncoder(c.worker).Encode(message) != nil {
		c.worker.Close()
	}
}

func (c *child) setServers(servers []netip.AddrPort) {
	if !slices.Equal(servers, c.servers) {
		c.servers = servers
		c.send(request{Servers: servers})
	}
}

// listen passes on the worker's reports, until one side hangs up.
func (c *child) listen(update func(report)) {
	lines := bufio.NewScanner(c.worker)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var r report
		if json.Unmarshal(lines.Bytes(), &r) == nil {
			update(r)
		}
	}
}
