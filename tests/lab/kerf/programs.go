package kerf

import (
	"fmt"
	"io/fs"
	"net"
	"net/rpc"
	"net/rpc/jsonrpc"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/model"
	"mknet/tests/lab/netlab"
)

// socket leads from the programs to the test's process, which has all state.
const socket = Dir + "/socket"

// Request is a start of kerf, modprobe or mk-shim.
type Request struct {
	Args  []string
	Dir   string
	Umask fs.FileMode
	Shim  model.Filtered
}

// Reply is the result of kerf.
type Reply struct {
	Stdout, Stderr string
	Status         int
}

// Play becomes kerf, modprobe or mk-shim if the test binary was started by that name, and returns otherwise.
// Call it first in TestMain.
func Play() {
	roles := map[string]func(*rpc.Client) error{"kerf": playKerf, "modprobe": playModprobe, "mk-shim": playShim}
	play := roles[filepath.Base(os.Args[0])]
	if play == nil {
		return
	}
	host, err := jsonrpc.Dial("unix", socket)
	if err == nil {
		err = play(host)
	}
	fmt.Fprintln(os.Stderr, "the stand-in for kerf:", err)
	os.Exit(1)
}

const signalledMark = Dir + "/signalled"

// KerfWasSignalled reports whether any kerf has got SIGTERM or SIGINT.
func (*Host) KerfWasSignalled() bool { return unix.Access(signalledMark, unix.F_OK) == nil }

func playKerf(host *rpc.Client) error {
	dir, err := os.Getwd()
	if err != nil {
		return err
	}
	umask, err := strconv.ParseUint(os.Getenv("UMASK"), 8, 32)
	if err != nil {
		return err
	}
	// A signal does not end the real system call either.
	caught := make(chan os.Signal, 1)
	signal.Notify(caught, unix.SIGTERM, unix.SIGINT)
	go func() {
		<-caught
		_ = os.WriteFile(signalledMark, nil, 0o600) // the test fails without it
	}()
	var reply Reply
	if err := host.Call("Host.Kerf", Request{Args: os.Args[1:], Dir: dir, Umask: fs.FileMode(umask)}, &reply); err != nil {
		return err
	}
	fmt.Fprint(os.Stdout, reply.Stdout)
	fmt.Fprint(os.Stderr, reply.Stderr)
	os.Exit(reply.Status)
	return nil
}

func playModprobe(host *rpc.Client) error {
	if err := host.Call("Host.Modprobe", Request{Args: os.Args[1:]}, &Reply{}); err != nil {
		return err
	}
	os.Exit(0)
	return nil
}

func playShim(host *rpc.Client) error {
	args := append([]string{Dir + "/real/mk-shim"}, os.Args[1:]...)
	return model.Exec(args, func(f model.Filtered) error {
		return host.Call("Host.Shim", Request{Args: args, Shim: f}, &Reply{})
	})
}

// service has the methods that the programs call.
type service struct{ host *Host }

// Kerf runs a command of the mock.
func (s service) Kerf(req Request, reply *Reply) error {
	*reply = s.host.runKerf(req)
	return nil
}

// Kernel answers a call of the real kerf.
func (s service) Kernel(c Call, result *Result) error {
	*result = s.host.answer(c)
	return nil
}

// Modprobe loads mk_vnet, or with -r unloads it. All other modules count as loaded.
func (s service) Modprobe(req Request, _ *Reply) error {
	if slices.Contains(req.Args, "mk_vnet") {
		s.host.setVnet(!slices.Contains(req.Args, "-r"))
	}
	return nil
}

// Shim puts a shim on the model.
func (s service) Shim(req Request, _ *Reply) error {
	for _, arg := range req.Args {
		var id int
		_, _ = fmt.Sscanf(arg, "vsock://%d", &id) // no instance has the ID 0
		if i := s.host.byID(id); i != nil {
			i.shim.Store(int32(req.Shim.PID))
		}
	}
	return s.host.Model.Adopt(req.Shim)
}

// serve answers the programs until the end of the test.
func (h *Host) serve() {
	server := rpc.NewServer()
	netlab.Must(h.t, server.RegisterName("Host", service{h}))
	listener, err := net.Listen("unix", socket)
	netlab.Must(h.t, err)
	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			serving.Go(func() { server.ServeCodec(jsonrpc.NewServerCodec(conn)) })
		}
	})
	h.t.Cleanup(func() {
		listener.Close()
		serving.Wait()
	})
}
