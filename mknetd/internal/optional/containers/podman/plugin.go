package podman

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"mknet/internal/version"
	"mknet/mknetd/internal/optional/containers/calls"
)

// IsPlugin reports whether podman or netavark has run the link "mknet". An operator's own link of
// that name keeps mknetd's commands.
func IsPlugin(argv []string) bool {
	return len(argv) > 1 && filepath.Base(argv[0]) == "mknet" &&
		slices.Contains([]string{"info", "create", "setup", "teardown"}, argv[1])
}

const (
	// restartTime bridges a restart of mknetd. It is no longer than dockerd's wait, because podman holds a lock on
	// all its networks.
	restartTime = 15 * time.Second
	callTime    = time.Minute
)

// Plugin passes a call of netavark's plugin API to mknetd, and returns the exit status.
func Plugin(args []string, in io.Reader, out io.Writer) (status int) {
	reply, err := runPlugin(args, in)
	if err != nil {
		reply = map[string]string{"error": err.Error()}
		status = 1
	}
	if reply != nil && json.NewEncoder(out).Encode(reply) != nil {
		return 1
	}
	return status
}

func runPlugin(args []string, in io.Reader) (any, error) {
	switch {
	case len(args) == 1 && args[0] == "info":
		return map[string]string{"version": version.Version, "api_version": "1.0.0"}, nil
	case len(args) == 1 && args[0] == "create":
		return forward("Create", "", in)
	case len(args) == 2 && args[0] == "setup":
		return setUp(args[1], in)
	case len(args) == 2 && args[0] == "teardown":
		_, err := forward("Teardown", args[1], in)
		return nil, err
	}
	return nil, errors.New("this is mknet's plugin for podman, which calls it with: info | create | setup NETNS | teardown NETNS")
}

// setUp forwards a setup. It moves mknetd's warning to standard error, which netavark and podman pass on.
func setUp(netns string, in io.Reader) (any, error) {
	reply, err := forward("Setup", netns, in)
	if err != nil {
		return nil, err
	}
	var status map[string]any
	err = json.Unmarshal(reply, &status)
	if warning, warns := status["warning"]; warns {
		fmt.Fprintln(os.Stderr, warning)
		delete(status, "warning")
	}
	return status, err
}

// pluginCall is the argument and the standard input of the plugin.
type pluginCall[T any] struct {
	Netns string
	Input T
	// Caller is the PID of netavark, which runs once for all networks of a starting container.
	Caller string `json:",omitempty"`
}

func forward(verb, netns string, in io.Reader) (json.RawMessage, error) {
	input, err := io.ReadAll(io.LimitReader(in, calls.MaxJSONBytes))
	if err != nil {
		return nil, err
	}
	body, err := json.Marshal(pluginCall[json.RawMessage]{netns, input, fmt.Sprint(os.Getppid())})
	if err != nil {
		return nil, errors.New("the standard input is not JSON")
	}
	for deadline := time.Now().Add(restartTime); ; time.Sleep(100 * time.Millisecond) {
		reply, err := post(verb, body) // each call may be repeated
		var refusal struct{ Err string }
		if err == nil {
			err = json.Unmarshal(reply, &refusal)
		}
		switch {
		case refusal.Err != "":
			return nil, errors.New(refusal.Err)
		case err == nil:
			return reply, nil
		case errors.Is(err, os.ErrPermission):
			return nil, fmt.Errorf("%s: permission denied; rootless podman cannot use mknet", calls.Socket)
		case verb == "Teardown":
			return nil, deferTeardown(input)
		case time.Now().After(deadline):
			return nil, fmt.Errorf("%s: mknetd does not answer (ask: mknetd doctor): %w", calls.Away, err)
		}
	}
}

func post(verb string, body []byte) ([]byte, error) {
	r, err := calls.ClientOf(calls.Socket, callTime).Post("http://mknetd/Netavark."+verb,
		"application/json", bytes.NewReader(body))
	if err != nil {
		return nil, errors.Unwrap(err) // without the URL
	}
	defer r.Body.Close()
	return io.ReadAll(r.Body)
}
