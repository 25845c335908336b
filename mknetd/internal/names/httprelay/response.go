package httprelay

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"math"
	"net/http"
	"strings"
)

var errLastResponse = errors.New("the client knows that the connection ends")

// tee reads the server's bytes, and gives them to the client before it waits for more.
type tee struct {
	server io.Reader
	client io.Writer
	unsent bytes.Buffer
	holds  bool // a head that may change
}

func (t *tee) Read(p []byte) (int, error) {
	if !t.holds {
		if err := t.flush(0); err != nil {
			return 0, err
		}
	}
	n, err := t.server.Read(p)
	t.unsent.Write(p[:n])
	return n, err
}

// flush sends all but the last bytes.
func (t *tee) flush(keptBytes int) (err error) {
	if n := t.unsent.Len() - keptBytes; n > 0 {
		_, err = t.client.Write(t.unsent.Next(n))
	}
	return err
}

// passResponses gives the client the server's bytes. It returns nil if the client gets no more.
func (c *connection) passResponses() error {
	out := &tee{server: c.server, client: c.client}
	err := c.trackResponses(out)
	close(c.untracked)
	if errors.Is(err, errLastResponse) {
		return nil
	}
	err = errors.Join(out.flush(0), err)
	if !isOfSocket(err) {
		err = splice(c.client, c.server)
	}
	return err
}

// trackResponses notes where each response ends. It returns at the first byte that is no response to a request.
func (c *connection) trackResponses(out *tee) error {
	limited := &io.LimitedReader{R: out}
	in := bufio.NewReaderSize(limited, bufferBytes)
	for {
		limited.N = maxHeadBytes
		if _, err := in.Peek(1); err != nil || len(c.exchanges) == 0 {
			return err
		}
		e := <-c.exchanges
		response, err := e.finalResponse(in, out)
		if err != nil {
			return err
		}
		if e.tunnel != noTunnel && response.StatusCode/100 == 2 {
			if err := e.openTunnel(in, out); err != nil || e.tunnel != ofRequests {
				return err
			}
			continue
		}
		e.challenged = e.logsIn && response.StatusCode == http.StatusProxyAuthRequired && e.body.Load() == bodyPasses
		isLast := e.endsConnection() && !e.challenged
		if isLast && !response.Close {
			h := splitHead(out.unsent.Next(out.unsent.Len() - in.Buffered()))
			h.set("Connection", "close")
			if _, err := c.client.Write(h.bytes()); err != nil {
				return err
			}
		}
		limited.N = math.MaxInt64
		if err := c.passBody(response, in, out); err != nil {
			return err
		}
		switches := response.StatusCode == http.StatusSwitchingProtocols
		e.switched = switches && e.tunnel == noTunnel && strings.EqualFold(response.Header.Get("Upgrade"), webSocket)
		close(e.answered)
		if isLast {
			return errLastResponse
		} else if switches {
			return nil
		}
	}
}

// openTunnel follows the head with which the proxy has accepted a CONNECT. It has no body (RFC 9110, section 9.3.6).
func (e *exchange) openTunnel(in *bufio.Reader, out *tee) error {
	err := out.flush(in.Buffered())
	e.switched = err == nil
	close(e.answered)
	if err != nil || e.tunnel != ofTLS {
		return err
	}
	first, err := in.Peek(retryEnd)
	e.retries = err != nil || isRetry(first)
	return err
}

// endsConnection reports whether the server may get no further request. After the final head that is certain.
func (e *exchange) endsConnection() bool { return e.isLast || e.body.Load() != bodyPasses }

// decideBody ends the wait for 100 Continue.
func (e *exchange) decideBody(state int32) {
	wasHeld := e.body.CompareAndSwap(bodyHeld, state)
	if wasHeld {
		close(e.invited)
	}
}

// finalResponse passes interim responses on. If the exchange ends the connection, the final head is still unsent.
func (e *exchange) finalResponse(in *bufio.Reader, out *tee) (*http.Response, error) {
	asked := new(http.Request)
	if e.isHead {
		asked.Method = http.MethodHead
	}
	for {
		out.holds = e.endsConnection()
		r, err := e.readResponse(in, asked)
		out.holds = false
		if err != nil || r.StatusCode >= http.StatusOK || r.StatusCode == http.StatusSwitchingProtocols {
			e.decideBody(bodyRefused)
			return r, err
		}
		if r.StatusCode == http.StatusContinue {
			e.decideBody(bodyPasses)
		}
		if err := out.flush(in.Buffered()); err != nil {
			return nil, err
		}
	}
}

// readResponse skips the fields of a 2xx to CONNECT, because they frame nothing (RFC 9110, section 9.3.6).
func (e *exchange) readResponse(in *bufio.Reader, asked *http.Request) (*http.Response, error) {
	if e.tunnel != noTunnel {
		start, _ := in.Peek(len("HTTP/1.1 2")) // ReadResponse reports an error
		if bytes.HasPrefix(start, []byte("HTTP/1.")) && bytes.HasSuffix(start, []byte(" 2")) {
			_, err := readFields(in, nil)
			return &http.Response{StatusCode: http.StatusOK}, err
		}
	}
	return http.ReadResponse(in, asked)
}

// passBody sends the rest of a response. It lets the kernel splice a body of known length.
func (c *connection) passBody(r *http.Response, in *bufio.Reader, out *tee) error {
	if r.Body == http.NoBody || r.ContentLength <= int64(in.Buffered()) {
		if err := discard(r.Body); err != nil {
			return err
		}
		return out.flush(in.Buffered())
	}
	passed, _ := in.Discard(in.Buffered())
	if err := out.flush(0); err != nil {
		return err
	}
	_, err := io.CopyN(c.client, c.server, r.ContentLength-int64(passed))
	return err
}
