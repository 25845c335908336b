// Package containers makes mknet a network of Docker and of podman 5, which have no CNI.
//
// It runs in `mknetd serve`, turns the calls of these engines into ADDs and DELs, and stores what they
// tell only once. An endpoint's policy is in its record, so no fault here opens a container.
package containers

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"sync"
	"time"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

const sweepEvery = 2 * time.Second

// Engine makes the endpoints.
type Engine interface {
	portsEngine
	router
	Create(context.Context, api.CreateRequest, *os.File, endpoint.Process) (endpoint.Endpoint, error)
	CreateOutside(context.Context, api.CreateRequest) (endpoint.Endpoint, error)
	FinishInside(context.Context, endpoint.Generation) error
	Delete(context.Context, api.DeleteRequest, *os.File, endpoint.Process) (api.DeleteReply, error)
	Find(api.Selector) (endpoint.Endpoint, error)
	Amend(context.Context, endpoint.Endpoint, lists.List) error
}

// Server answers the container engines.
type Server struct {
	engine Engine
	cfg    config.Config
	log    *slog.Logger
	calls  *calls
	drain  sync.Once
	stop   func()
	work   sync.WaitGroup

	unsaved unsaved

	mu         sync.Mutex // held for a whole join or leave
	members    map[string]*member
	containers map[string]*container // by the path of their namespace

	lookupFailed time.Time // see lookupRest
	portsClosed  time.Time // see releaseTime
}

func newServer(engine Engine, cfg config.Config, log *slog.Logger) *Server {
	return &Server{engine: engine, cfg: cfg, log: log, members: map[string]*member{}, containers: map[string]*container{}}
}

// Start serves Socket until Close.
func Start(engine Engine, cfg config.Config, log *slog.Logger) (*Server, error) {
	listener, err := listen(context.Background())
	if err != nil {
		return nil, err
	}
	s := newServer(engine, cfg, log)
	s.calls = newCalls(listener, s.routes())
	ctx, cancel := context.WithCancel(context.Background())
	s.stop = cancel
	s.loadMembers()
	s.work.Go(func() { s.keepReservations(ctx) })
	s.work.Go(func() {
		s.restoreRelays() // first, because the ports of many containers take seconds
		s.sweep(ctx)
		s.work.Go(s.calls.serve)
		s.work.Go(func() { s.keepPorts(ctx) })
		for {
			_ = s.finishTeardowns(ctx) // until the next turn; a setup reports the error
			s.followDocker(ctx)
			s.removeLeftovers()
			if !wakeup.Sleep(ctx, sweepEvery) {
				return
			}
			s.sweep(ctx)
		}
	})
	return s, nil
}

// Drain answers the calls that are under way, and takes no more.
func (s *Server) Drain() {
	s.drain.Do(func() {
		if err := s.calls.drain(); err != nil {
			s.log.Warn("the stop may have failed a call of Docker or podman", "err", err)
		}
	})
}

// Close drains the calls. The relays work until the process ends.
func (s *Server) Close() {
	s.Drain()
	s.stop()
	s.work.Wait()
	s.mu.Lock() // for ever, so that no late call meets a closed engine
}

// Purge removes the published ports of all containers. The networks stay, as they do in Docker.
func Purge(ctx context.Context, cfg config.Config, log *slog.Logger) (err error) {
	s := newServer(nil, cfg, log)
	for _, m := range s.storedMembers() {
		err = errors.Join(err, s.unpublish(ctx, m), s.remove(m.ID+memberSuffix))
	}
	s.removeLeftovers()
	if listener, busy := listen(ctx); busy == nil { // so it is not the socket of another mknetd
		err = errors.Join(err, listener.refuse(), listener.Close(), os.RemoveAll(teardownDir), links.New().Reserve(nil))
	}
	return err
}

func (s *Server) routes() *http.ServeMux {
	mux := http.NewServeMux()
	s.dockerRoutes(mux)
	s.podmanRoutes(mux)
	return mux
}
