package kerf

import (
	"bytes"
	"fmt"
	"os"
	"slices"

	"github.com/u-root/u-root/pkg/dt"
	"golang.org/x/sys/unix"
)

const (
	sysfs = "/sys/fs/multikernel"

	poolBase  = 1 << 32
	poolBytes = 2 << 30

	virtioNet = 1 // its device ID
)

func flatten(root *dt.Node) []byte {
	tree := dt.FDT{Header: dt.Header{Magic: dt.Magic, Version: 17, LastCompVersion: 16}, RootNode: root}
	var blob bytes.Buffer
	_, _ = tree.Write(&blob) // a buffer takes everything
	return blob.Bytes()
}

func branch(name string, children ...*dt.Node) *dt.Node {
	return dt.NewNode(name, dt.WithChildren(children...))
}

// find returns the first node of that name at any depth, or an empty one.
func find(n *dt.Node, name string) *dt.Node {
	if found, ok := n.NodeByName(name); ok {
		return found
	}
	return &dt.Node{}
}

// property returns a copy of a property under a new name. A missing one is empty.
func property(n *dt.Node, name, as string) dt.Property {
	if p, ok := n.LookProperty(name); ok {
		return dt.Property{Name: as, Value: p.Value}
	}
	return dt.Property{Name: as}
}

// publish replaces a file in one step, because a reader of sysfs never sees an empty one.
func (h *Host) publish(dir, file string, content []byte) {
	h.check(os.MkdirAll(dir, 0o755))
	h.check(os.WriteFile(dir+"/.new", content, 0o444))
	h.check(os.Rename(dir+"/.new", dir+"/"+file))
}

// setPool answers `kerf init`. The pool never runs out, because no instance really takes a CPU.
func (h *Host) setPool(blob []byte) error {
	request, err := dt.ReadFDT(bytes.NewReader(blob))
	if err != nil {
		return err
	}
	wanted := find(request.RootNode, "resources")
	memory := dt.NewNode(fmt.Sprintf("memory@%x", poolBase), dt.WithProperty(
		dt.PropertyString("device_type", "memory"),
		dt.PropertyRegion("reg", poolBase, poolBytes),
		dt.PropertyU32("numa-node-id", 0),
	))
	resources := branch("resources", memory)
	resources.Properties = []dt.Property{property(wanted, "cpus", "cpus"), property(wanted, "cpus", "cpus-available")}
	root := branch("", resources)
	root.Properties = []dt.Property{dt.PropertyString("compatible", "multikernel-v1")}
	h.publish(sysfs, "device_tree", flatten(root))
	return nil
}

// applyOverlay answers `kerf create` and `kerf delete`. The kernel keeps each request, also that of a deleted instance.
func (h *Host) applyOverlay(blob []byte) error {
	request, err := dt.ReadFDT(bytes.NewReader(blob))
	if err != nil {
		return err
	}
	defer h.lock()()
	for _, fragment := range request.RootNode.Children {
		for _, operation := range find(fragment, "__overlay__").Children {
			if err := h.applyLocked(operation); err != nil {
				return err
			}
		}
	}
	h.transactions++
	dir := fmt.Sprintf("%s/overlays/tx_%d", sysfs, h.transactions)
	h.publish(dir, "dtbo", blob)
	h.publish(dir, "status", []byte("applied\n"))
	return nil
}

func (h *Host) applyLocked(operation *dt.Node) error {
	name := string(bytes.TrimSuffix(property(operation, "instance-name", "").Value, []byte{0}))
	at := slices.IndexFunc(h.instances, func(i *Instance) bool { return i.Name == name })
	switch {
	case operation.Name == "instance-create" && at < 0:
		return h.createLocked(name, operation)
	case operation.Name == "instance-remove" && at >= 0:
		i := h.instances[at]
		h.instances = slices.Delete(h.instances, at, at+1)
		i.removeNetworkLocked()
		return os.RemoveAll(i.dir())
	}
	return unix.EINVAL
}

func (h *Host) createLocked(name string, request *dt.Node) error {
	i := &Instance{
		Name:   name,
		ID:     1,
		host:   h,
		script: script{failures: map[string]error{}, pauses: map[string]*Pause{}},
	}
	for slices.ContainsFunc(h.instances, func(other *Instance) bool { return other.ID == i.ID }) {
		i.ID++
	}
	_, hasBuffer := find(request, "chosen").LookProperty("multikernel,ipi-buffer")
	i.hasRing = hasBuffer || h.Release < MK6
	for index, device := range find(request, "virtio").Children {
		if bytes.Equal(property(device, "device-id", "").Value, dt.PropertyU32("", virtioNet).Value) {
			i.nics = append(i.nics, &nic{link: linkName(name, index)})
		}
	}
	wanted := find(request, "resources")
	tree := branch("", dt.NewNode("resources", dt.WithProperty(
		property(wanted, "cpus", "cpus"),
		dt.PropertyU64("memory-base", poolBase),
		property(wanted, "memory-bytes", "memory-bytes"),
	)))
	tree.Properties = []dt.Property{
		dt.PropertyString("compatible", "multikernel-v1"),
		dt.PropertyString("model", name),
		dt.PropertyU32("id", uint32(i.ID)),
	}
	h.instances = append(h.instances, i)
	h.publish(i.dir(), "device_tree", flatten(tree))
	h.publish(i.dir(), "id", fmt.Appendln(nil, i.ID))
	i.setStatusLocked("ready")
	return i.makeNetworkLocked()
}
