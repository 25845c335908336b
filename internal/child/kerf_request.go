package child

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/u-root/u-root/pkg/dt"
)

// overlaysDir has a directory tx_N for each request of kerf, with the request as the device tree dtbo.
const overlaysDir = "/sys/fs/multikernel/overlays"

// virtioNet is the virtio device ID of a NIC (include/uapi/linux/virtio_ids.h).
const virtioNet = 1

var (
	// harmlessVirtio has the device IDs of disk, console, entropy, display, input, sound and file system.
	harmlessVirtio = []uint32{2, 3, 4, 16, 18, 25, 26}
	// appliedWords are those by which kerf knows a successful request (apply_dtbo in its runtime.py).
	appliedWords = []string{"applied", "success", "ok"}
)

// request has the facts that only the request of `kerf create` shows. The instance's own device tree lacks them.
type request struct {
	links     []string // the host's ends of its NICs, as the kernel names them
	unknownID []uint32 // of virtio devices that may carry packets
	asksRing  bool     // for a message ring; kernels before v7.0-mk6 give one unasked
}

// readRequests returns the request of each existing instance. One from the pool's own device tree has none.
func readRequests(dir string) (map[instance]request, error) {
	paths, _ := filepath.Glob(dir + "/tx_*") // the pattern is valid
	slices.SortFunc(paths, func(a, b string) int { return cmp.Or(len(a)-len(b), strings.Compare(a, b)) })
	requests := map[instance]request{}
	for _, path := range paths {
		tree, err := readApplied(path)
		if err != nil {
			return nil, fmt.Errorf("read kerf's request %s: %w", path, err)
		}
		_ = tree.Walk(func(operation *dt.Node) error { // only this function can fail it
			name := instance(textOf(operation, "instance-name"))
			switch operation.Name {
			case "instance-create":
				requests[name] = parseRequest(name, operation)
			case "instance-remove":
				delete(requests, name)
			}
			return nil
		})
	}
	return requests, nil
}

// readApplied returns an empty tree for a request that has failed, or that was rolled back.
func readApplied(dir string) (*dt.Node, error) {
	status, err := os.ReadFile(dir + "/status")
	if errors.Is(err, fs.ErrNotExist) {
		return &dt.Node{}, nil
	}
	if err != nil || !slices.Contains(appliedWords, strings.TrimSpace(string(status))) {
		return &dt.Node{}, err
	}
	data, err := os.ReadFile(dir + "/dtbo") // sysfs gives no size, so the library cannot read it in place
	if err != nil {
		return nil, err
	}
	tree, err := dt.ReadFDT(bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	return tree.RootNode, nil
}

func parseRequest(name instance, create *dt.Node) (r request) {
	if chosen, found := create.LookupChildByName("chosen"); found {
		_, r.asksRing = chosen.LookProperty("multikernel,ipi-buffer")
	}
	virtio, found := create.NodeByName("virtio")
	if !found {
		return r
	}
	for index, device := range virtio.Children {
		var id uint32 // 0 is no valid ID
		if property, found := device.LookProperty("device-id"); found {
			id, _ = property.AsU32()
		}
		switch {
		case id == virtioNet: // the driver mk_vnet keeps 9 bytes of the name
			r.links = append(r.links, fmt.Sprintf("mk-%s-%d", name[:min(len(name), 9)], index))
		case !slices.Contains(harmlessVirtio, id):
			r.unknownID = append(r.unknownID, id)
		}
	}
	return r
}

func textOf(node *dt.Node, name string) string {
	property, found := node.LookProperty(name)
	if !found {
		return ""
	}
	text, _ := property.AsString() // another type names no instance
	return text
}
