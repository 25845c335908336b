// Package containers makes mknet a network of Docker and of podman 5, which have no CNI.
//
// It runs in `mknetd serve`, turns the calls of these engines into ADDs and DELs, and stores what they
// tell only once. An endpoint's policy is in its record, so no fault here opens a container.
package containers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"mknet/mknetd/internal/config"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/privdir"
)

// Socket is where dockerd looks for the driver "mknet". The first mknetd of a host gets it.
const Socket = "/run/docker/plugins/mknet.sock"

const (
	sweepEvery   = 2 * time.Second
	maxJSONBytes = 16 << 20 // Docker lists each port of a range twice
)

// Engine makes the endpoints.
type Engine interface {
	Create(context.Context, api.CreateRequest, *os.File, endpoint.Process) (endpoint.Endpoint, error)
	Delete(context.Context, api.DeleteRequest, *os.File, endpoint.Process) (api.DeleteReply, error)
	Find(api.Selector) (endpoint.Endpoint, error)
	Amend(context.Context, endpoint.Endpoint) error
}

// Server answers the container engines.
type Server struct {
	engine Engine
	cfg    config.Config
	log    *slog.Logger
	stop   func()
	work   sync.WaitGroup

	mu         sync.Mutex // held for a whole join or leave
	members    map[string]*member
	containers map[string]*container // by the path of their namespace
}

func newServer(engine Engine, cfg config.Config, log *slog.Logger) *Server {
	return &Server{engine: engine, cfg: cfg, log: log, members: map[string]*member{}, containers: map[string]*container{}}
}

// Start serves Socket until Close.
func Start(engine Engine, cfg config.Config, log *slog.Logger) (*Server, error) {
	if err := os.MkdirAll(filepath.Dir(Socket), 0o700); err != nil {
		return nil, err
	}
	listener, err := privdir.Listen(context.Background(), Socket)
	if err != nil {
		return nil, err
	}
	listener.SetUnlinkOnClose(false) // a dockerd that finds the file waits for the next mknetd
	s := newServer(engine, cfg, log)
	ctx, cancel := context.WithCancel(context.Background())
	web := &http.Server{Handler: s.routes(), ReadHeaderTimeout: time.Minute}
	s.stop = func() { cancel(); _ = web.Close() } // dockerd repeats a call without a reply
	s.work.Go(func() {
		s.restore(ctx)
		s.work.Go(func() { _ = web.Serve(listener) }) // until stop
		for {
			_ = s.finishTeardowns(ctx) // until the next turn; a setup reports the error
			s.followDocker(ctx)
			select {
			case <-ctx.Done():
				return
			case <-time.After(sweepEvery):
				s.sweep(ctx)
			}
		}
	})
	return s, nil
}

// Close ends the calls. The relays work until the process ends.
func (s *Server) Close() {
	s.stop()
	s.work.Wait()
	s.mu.Lock() // for ever, so that no late call meets a closed engine
}

// Purge removes the published ports of all containers. The networks stay, as they do in Docker.
func Purge(ctx context.Context, cfg config.Config, log *slog.Logger) (err error) {
	s := newServer(nil, cfg, log)
	for _, m := range s.storedMembers() {
		err = errors.Join(err, m.unpublish(ctx), s.remove(m.ID+memberSuffix))
	}
	if listener, busy := privdir.Listen(ctx, Socket); busy == nil { // so it is not the socket of another mknetd
		err = errors.Join(err, listener.Close(), os.RemoveAll(teardownDir))
	}
	return err
}

func (s *Server) routes() *http.ServeMux {
	mux := http.NewServeMux()
	s.dockerRoutes(mux)
	s.podmanRoutes(mux)
	return mux
}

// handle serves a call in the form of Docker's plugins: JSON both ways, and an error as "Err".
func handle[In any](mux *http.ServeMux, path string, answer func(context.Context, In) (any, error)) {
	mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) {
		var in In
		var reply any
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxJSONBytes))
		if err == nil && len(body) > 0 {
			err = json.Unmarshal(body, &in)
		}
		if err == nil {
			reply, err = answer(r.Context(), in)
		}
		if refusal, ok := errors.AsType[*api.Error](err); ok && len(refusal.Details) > 0 {
			err = fmt.Errorf("%s: %s", refusal.Message, strings.Join(refusal.Details, "; "))
		}
		if err != nil {
			reply = map[string]string{"Err": "mknet: " + err.Error()}
		} else if reply == nil {
			reply = struct{}{}
		}
		_ = json.NewEncoder(w).Encode(reply) // the caller sees the error
	})
}
