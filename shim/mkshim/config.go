package mkshim

import (
	"cmp"
	"log/slog"
	"net"
	"regexp"
	"time"

	"mknet/shim/internal/binding"
	"mknet/shim/internal/carrier"
	"mknet/shim/internal/exitcode"
	"mknet/shim/internal/stats"
	data "mknet/shim/pump"
	"mknet/shim/transport"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/pump"
)

// Config describes one child. Set the first four fields; the others may stay zero.
type Config struct {
	// Endpoint names the endpoint by its Generation, its Attachment or its NetnsPath.
	Endpoint api.Selector
	// Sandbox is the identity that the child has. Each boot needs another Generation.
	Sandbox endpoint.Sandbox
	// Agent is where mk-agent listens: vsock://CID:PORT, vsock://INSTANCE?transport=multikernel,
	// hvsock:///PATH:PORT or unix:///PATH.
	Agent string
	// TokenFile has the child's token. It belongs to root, with mode 0400 or 0600. If the child has the token
	// on its command line, Run replaces the file, so its directory must be writable.
	TokenFile string

	// Socket is that of mknetd; default api.DefaultSocket.
	Socket string
	// Nonce comes from a BIND or PROVISION that you have made, and is good for one Run. Endpoint must then
	// have the Generation, and Run sends neither BIND nor UNBIND.
	Nonce string
	// ChildLink is the interface in the child; default "mkn0". Each attachment of a child needs another one.
	ChildLink string
	// Sealed encrypts the packets, not only the handshake. The multikernel transport is always sealed.
	Sealed bool
	// Keepalive is how long a child may leave pings unanswered before Run dials again; default 5 s.
	// An idle child is pinged after three times as long.
	Keepalive time.Duration
	// ConnectTimeout limits the wait for the first session, and ReconnectTimeout that for a later one.
	// By default Run waits as long as ctx and the binding last.
	ConnectTimeout, ReconnectTimeout time.Duration

	// Job is a command for the child, with its streams. Run then refuses an agent that is too old for it. Give the same
	// Job to each Run of one boot.
	Job *Job
	// JobSocket takes the place of Job if another process has the job: it is mk-shim's $MKNET_JOB_FD, see
	// spec/runtime.md. With RequireJob, an agent that is too old is an error.
	JobSocket  net.Conn
	RequireJob bool
	// JobOnly is for an endpoint of the mode tap or netdev, which Endpoint must name by its Generation. The sessions
	// carry no packets, and Run sends no BIND. The child's kernel command line needs mk-agent.nic=1.
	JobOnly bool

	// OnStatus gets the status if State or the reason in Offline changes, and before Run returns. It is not
	// called if Run refuses the Config or the token file. Calls do not overlap. Run waits for each,
	// so return quickly.
	OnStatus func(Status)
	// StatusEvery makes Run also call OnStatus at this interval, for the counters.
	StatusEvery time.Duration
	// StatsDir has the socket that `mk-shim stats`, `mknetd endpoints` and doctor read; default /run/mk-shim.
	StatsDir string
	// Log gets the messages; default slog.Default().
	Log *slog.Logger
}

func (c *Config) setDefaults() {
	c.Socket = cmp.Or(c.Socket, api.DefaultSocket)
	c.ChildLink = cmp.Or(c.ChildLink, endpoint.ChildLink+"0")
	c.Keepalive = cmp.Or(c.Keepalive, data.DefaultDeadAfter)
	c.StatsDir = cmp.Or(c.StatsDir, stats.DefaultDir)
	c.Log = cmp.Or(c.Log, slog.Default())
}

// childLink has the names that pump.LinkConfig accepts.
var childLink = regexp.MustCompile(`^` + endpoint.ChildLink + `(0|[1-9][0-9]{0,2})$`)

// check refuses a wrong Config before the first call of mknetd. Its result lacks mknetd and the tokens.
func (c *Config) check() (carrier.Config, error) {
	var none carrier.Config
	if err := cmp.Or(c.Endpoint.Validate(), c.Sandbox.Validate()); err != nil {
		return none, &exitcode.UsageError{Err: err}
	}
	agent, err := transport.Parse(c.Agent)
	if err != nil {
		return none, err
	}
	switch {
	case c.Endpoint == api.Selector{}:
		return none, exitcode.Usagef("Endpoint: set its Generation, its Attachment or its NetnsPath")
	case c.Nonce != "" && c.Endpoint.Generation.IsZero():
		return none, exitcode.Usagef("Nonce needs Endpoint.Generation")
	case c.JobOnly && (c.Endpoint.Generation.IsZero() || c.Nonce != "" || c.ChildLink != endpoint.ChildLink+"0"):
		return none, exitcode.Usagef("a shim for only a job needs the endpoint generation, and takes no nonce or child link")
	case !childLink.MatchString(c.ChildLink):
		return none, exitcode.Usagef("child link %q: must be %q and a number below 1000", c.ChildLink, endpoint.ChildLink)
	case c.Keepalive < pump.MinKeepalive || c.Keepalive > pump.MaxKeepalive || c.Keepalive%time.Millisecond != 0:
		return none, exitcode.Usagef("Keepalive %s: must be whole milliseconds from %s to %s",
			c.Keepalive, pump.MinKeepalive, pump.MaxKeepalive)
	case c.Job != nil && c.JobSocket != nil:
		return none, exitcode.Usagef("set Job or JobSocket, not both")
	case (c.Job != nil || c.JobSocket != nil) && c.ChildLink != endpoint.ChildLink+"0":
		return none, exitcode.Usagef("child link %q: only %s0 carries a job", c.ChildLink, endpoint.ChildLink)
	case c.ConnectTimeout < 0 || c.ReconnectTimeout < 0 || c.StatusEvery < 0:
		return none, exitcode.Usagef("times must not be negative")
	}
	link, needsJob := c.jobLink()
	return carrier.Config{
		Job:              link,
		NeedsJob:         needsJob,
		Request:          binding.Request{Select: c.Endpoint, Sandbox: c.Sandbox, Nonce: c.Nonce},
		Agent:            agent,
		Dial:             transport.Dial,
		ChildLink:        c.ChildLink,
		Sealed:           c.Sealed,
		Keepalive:        c.Keepalive,
		ConnectTimeout:   c.ConnectTimeout,
		ReconnectTimeout: c.ReconnectTimeout,
		Log:              c.Log,
	}, nil
}
