package job

import (
	"context"
	"errors"
	"io"
	"math"
	"net"
	"sync/atomic"

	"github.com/libp2p/go-yamux/v5"
)

const (
	// streamWindow is how far a writer can be ahead of a reader that has stopped.
	streamWindow = 256 << 10
	// maxHostStreams has room for the 4,096 connections of a job's ports.
	maxHostStreams = 8192
	// maxAgentStreams bounds the memory that a hostile child takes on the host. In frames of one byte, a
	// full window takes 7 MiB.
	maxAgentStreams = 8
)

// Peer is one process at the other end of a Channel.
type Peer struct {
	mux          *yamux.Session
	messageBytes uint32 // the most that it may send
	resets       *orderedResets
	turns        turns
}

// AcceptHost waits for the next host that speaks on an agent's Channel. Close it.
func (c *Channel) AcceptHost(ctx context.Context) (*Peer, error) {
	return c.acceptPeer(ctx, yamux.Server, maxHostStreams, maxHostBytes)
}

// acceptAgent is AcceptHost for the host's Channel.
func (c *Channel) acceptAgent(ctx context.Context) (*Peer, error) {
	return c.acceptPeer(ctx, yamux.Client, maxAgentStreams, maxAgentBytes)
}

// startMux is yamux.Client or yamux.Server.
type startMux func(net.Conn, *yamux.Config, func() (yamux.MemoryManager, error)) (*yamux.Session, error)

func (c *Channel) acceptPeer(ctx context.Context, start startMux, streams, messageBytes uint32) (*Peer, error) {
	conn, err := c.accept(ctx)
	if err != nil {
		return nil, err
	}
	config := yamux.DefaultConfig()
	config.EnableKeepAlive = false            // the session has one, and a job outlasts the session
	config.MeasureRTTInterval = math.MaxInt64 // the windows are fixed, so an idle job needs no timer
	config.InitialStreamWindowSize = streamWindow
	config.MaxStreamWindowSize = streamWindow
	config.MaxIncomingStreams = streams
	config.AcceptBacklog = int(min(streams, 256)) // a stream that was reset counts only here
	config.LogOutput = io.Discard
	resets := &orderedResets{Conn: conn}
	mux, err := start(resets, config, nil)
	if err != nil {
		return nil, err
	}
	return &Peer{
		mux:          mux,
		messageBytes: messageBytes,
		resets:       resets,
		turns:        turns{taken: map[Kind]chan struct{}{}},
	}, nil
}

// Close ends all streams.
func (p *Peer) Close() { _ = p.mux.Close() } // it never fails

// Accept waits for the peer's next stream. After an error there is no other.
func (p *Peer) Accept() (Request, *Stream, error) {
	for {
		raw, err := p.mux.AcceptStream()
		if err != nil {
			return Request{}, nil, err
		}
		var req Request
		err = readMessage(raw, p.messageBytes, &req)
		if err == nil || errors.Is(err, ErrProtocol) {
			return req, p.newStream(raw, req.Kind), err
		}
		_ = raw.Reset() // its caller has given up
	}
}

// open begins a stream, and reads no reply. If the peer reads nothing, it can wait until Close.
func (p *Peer) open(ctx context.Context, req Request) (*Stream, error) {
	raw, err := p.mux.OpenStream(context.WithoutCancel(ctx)) // see call.go
	if err != nil {
		return nil, err
	}
	s := p.newStream(raw, req.Kind)
	if ctx.Err() != nil {
		s.Abort()
		return nil, context.Cause(ctx)
	}
	defer interruptAtEnd(ctx, raw.SetWriteDeadline)()
	if err := writeMessage(raw, req); err != nil {
		s.Abort()
		return nil, err
	}
	return s, nil
}

// Stream behaves as a TCP connection does. But if the peer reads nothing, each method can wait until the Peer's Close.
type Stream struct {
	raw      *yamux.Stream
	peer     *Peer
	wasReset atomic.Bool // see orderedResets
}

func (p *Peer) newStream(raw *yamux.Stream, kind Kind) *Stream {
	s := &Stream{raw: raw, peer: p}
	if kind == Connect {
		p.resets.watch(s)
	}
	return s
}

// Read returns io.EOF only after the peer's CloseWrite or Close.
func (s *Stream) Read(b []byte) (int, error) {
	n, err := s.raw.Read(b)
	if n > 0 {
		return n, nil // only a window update has failed, and more bytes may wait
	}
	if errors.Is(err, io.EOF) && s.wasReset.Load() {
		return 0, yamux.ErrStreamReset
	}
	return 0, err
}

// Write waits while the window is full.
func (s *Stream) Write(b []byte) (int, error) { return s.raw.Write(b) }

// CloseWrite ends one direction behind its last byte.
func (s *Stream) CloseWrite() error { return s.raw.CloseWrite() }

// Close is CloseWrite, and lets the peer's further writes fail.
func (s *Stream) Close() {
	_ = s.raw.CloseWrite() // it fails if the stream has ended
	s.Abort()
}

// Abort ends both directions with an error.
func (s *Stream) Abort() {
	s.peer.resets.forget(s)
	_ = s.raw.Reset() // it never fails
}

// Reply answers the request of a stream that the peer has opened. err replaces the reply.
func (s *Stream) Reply(reply Reply, err error) {
	if err != nil {
		reply = Reply{Error: err.Error()}
	}
	_ = writeMessage(s, reply) // it fails if the caller has given up
}
