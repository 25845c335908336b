package vsock

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// Requests of the vhost-user protocol (QEMU, docs/interop/vhost-user.rst).
const (
	getFeatures         = 1
	setMemTable         = 5
	setVringNum         = 8
	setVringAddr        = 9
	getVringBase        = 11
	setVringKick        = 12
	setVringCall        = 13
	getProtocolFeatures = 15
	getConfig           = 24
)

// errReset ends a device whose guest reboots or powers off.
var errReset = errors.New("the guest has reset the device")

// device is the vsock device of one boot of a guest.
type device struct {
	guest  *Guest
	memory []byte // memory of the guest
	origin uint64 // address of that memory in the guest: 0 on x86, 1 GiB on arm64
	base   uint64 // address of that memory in QEMU
	rings  [2]ring

	sending sync.Mutex // one packet at a time goes to the guest

	mu    sync.Mutex
	links map[address]*link
	port  uint32 // the last one that a program of this machine got
	ended bool

	wasReset bool // the guest has used the device before
}

// isReset is true between a reset and the next start. Newer kernels reset their devices before they halt.
func (d *device) isReset() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.wasReset && d.rings[1].kick == nil
}

// serve answers QEMU's requests until QEMU ends, or stops the device.
func (d *device) serve(conn *net.UnixConn) error {
	for {
		head, oob := make([]byte, 12), make([]byte, unix.CmsgSpace(4*8))
		_, n, _, _, err := conn.ReadMsgUnix(head, oob)
		if err != nil {
			return err
		}
		files, err := passedFiles(oob[:n])
		if err != nil {
			return err
		}
		body := make([]byte, le.Uint32(head[8:]))
		if _, err := io.ReadFull(conn, body); err != nil {
			return err
		}
		reply, err := d.handle(le.Uint32(head), body, files)
		if err != nil {
			return err
		}
		if reply != nil {
			le.PutUint32(head[4:], 1|1<<2) // version 1, a reply
			le.PutUint32(head[8:], uint32(len(reply)))
			if _, err := conn.Write(append(head, reply...)); err != nil {
				return err
			}
		}
		if le.Uint32(head) == getVringBase && body[0] == 1 { // QEMU has stopped the last ring
			return errReset
		}
	}
}

func passedFiles(oob []byte) (files []*os.File, err error) {
	messages, err := unix.ParseSocketControlMessage(oob)
	for i := range messages {
		fds, err := unix.ParseUnixRights(&messages[i])
		if err != nil {
			return nil, err
		}
		for _, fd := range fds {
			unix.CloseOnExec(fd)
			files = append(files, os.NewFile(uintptr(fd), "vhost-user"))
		}
	}
	return files, err
}

func (d *device) handle(request uint32, body []byte, files []*os.File) (reply []byte, err error) {
	switch request {
	case getFeatures:
		return le.AppendUint64(nil, 1<<32|1<<30), nil // VIRTIO_F_VERSION_1, protocol features
	case getProtocolFeatures:
		return le.AppendUint64(nil, 1<<9), nil // VHOST_USER_PROTOCOL_F_CONFIG
	case getConfig: // the device's configuration is the CID
		return le.AppendUint64(body[:12], d.guest.CID), nil
	case setMemTable:
		return nil, d.mapMemory(body, files)
	case setVringNum:
		d.rings[le.Uint32(body)].size = uint16(le.Uint32(body[4:]))
	case setVringAddr:
		r := &d.rings[le.Uint32(body)]
		r.desc, r.used, r.avail = d.memory[le.Uint64(body[8:])-d.base:], d.memory[le.Uint64(body[16:])-d.base:], d.memory[le.Uint64(body[24:])-d.base:]
	case getVringBase:
		d.rings[body[0]].halt()
		return body, nil
	case setVringCall:
		if len(files) == 1 {
			r := &d.rings[body[0]]
			r.call.Store(files[0])
			r.interrupt() // an interrupt may have been lost with the old file
		}
	case setVringKick:
		if len(files) != 1 {
			return nil, errors.New("QEMU passed no kick descriptor")
		}
		d.rings[body[0]].kick = files[0]
		if body[0] == 1 { // the last request: the device runs
			go d.receive()
		}
	}
	return nil, nil
}

// mapMemory maps the guest's memory. It is one file, and one range of the guest's
// addresses, because the guest has less than 3 GiB. It is never unmapped, because this
// program ends soon after QEMU.
func (d *device) mapMemory(body []byte, files []*os.File) error {
	if d.memory != nil || len(files) == 0 {
		return nil
	}
	region := body[8:] // guest address, size, address in QEMU, offset in the file: 8 bytes each
	d.origin = le.Uint64(region) - le.Uint64(region[24:])
	d.base = le.Uint64(region[16:]) - le.Uint64(region[24:])
	info, err := files[0].Stat()
	if err != nil {
		return err
	}
	d.memory, err = unix.Mmap(int(files[0].Fd()), 0, int(info.Size()), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	return err
}

// receive reads the guest's packets until QEMU has ended and the ring is empty.
func (d *device) receive() {
	for {
		head, buffers, err := d.rings[1].pop(d.memory, d.origin)
		if err != nil {
			break
		}
		var p packet
		var payload []byte
		for _, b := range buffers {
			payload = append(payload, b...)
		}
		n, err := binary.Decode(payload, le, &p)
		d.rings[1].push(head, 0)
		if err == nil {
			d.handlePacket(p, payload[n:n+int(p.Length)])
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ended = true
	for _, l := range d.links {
		l.guestEnds(shutdownBoth)
	}
}

// send sends a packet to the guest, in as many parts as the guest's buffers require.
func (d *device) send(p packet, payload []byte) error {
	d.sending.Lock()
	defer d.sending.Unlock()
	for {
		head, buffers, err := d.rings[0].pop(d.memory, d.origin)
		if err != nil {
			return fmt.Errorf("the guest has ended: %w", err)
		}
		room := -packetBytes
		for _, b := range buffers {
			room += len(b)
		}
		n := min(room, len(payload))
		p.Length = uint32(n)
		out, err := binary.Append(nil, le, p)
		if err != nil {
			return err
		}
		out = append(out, payload[:n]...)
		for _, b := range buffers {
			out = out[copy(b, out):]
		}
		d.rings[0].push(head, packetBytes+n)
		if payload = payload[n:]; len(payload) == 0 {
			return nil
		}
	}
}

func (d *device) stop() {
	for i := range d.rings {
		d.rings[i].stop()
	}
}
