package pump

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	wire "mknet/spec/pump"
)

// crowdedSender has 40 packets of a download in its backlog.
type crowdedSender struct{ *sender }

const downloadPacketBytes = 60000

func newCrowdedSender(t *testing.T) crowdedSender {
	q, _ := newTun(t, false)
	b := crowdedSender{newSession(config(), q, Connection{Conn: discard{}}).sender}
	b.download(40)
	return b
}

func (b crowdedSender) download(packets int) {
	for range packets {
		b.backlog.put(ofFlow(1, downloadPacketBytes, 0))
	}
}

// sendAll returns the frames that leave until the sender must wait.
func (b crowdedSender) sendAll() (frames int) {
	for b.nextBatch(); b.frames > 0; b.nextBatch() {
		frames += b.frames
	}
	return frames
}

func TestThinFlowShortensTheWindowOfBulk(t *testing.T) {
	const whole, quarter = 17, 5 // packets of the download
	for name, tt := range map[string]struct {
		packets [][]byte
		want    int
	}{
		"a pure ACK":            {[][]byte{bareTCP(2, flagACK)}, whole},
		"a SYN":                 {[][]byte{bareTCP(2, flagSYN)}, quarter},
		"the answer to a SYN":   {[][]byte{bareTCP(2, flagSYN|flagACK)}, quarter},
		"a FIN":                 {[][]byte{bareTCP(2, flagFIN|flagACK)}, quarter},
		"an ACK and a key":      {[][]byte{bareTCP(2, flagACK), ofFlow(2, 44, 0)}, quarter},
		"a ping":                {[][]byte{ofProtocol(unix.IPPROTO_ICMP, 28)}, quarter},
		"two queries":           {[][]byte{ofProtocol(unix.IPPROTO_UDP, 68), ofProtocol(unix.IPPROTO_UDP, 68)}, quarter},
		"a large request":       {[][]byte{ofFlow(2, minCostBytes, 0)}, quarter},
		"another download":      {[][]byte{ofFlow(2, minCostBytes+1, 0)}, whole},
		"the end of a download": {[][]byte{ofFlow(1, 200, 0)}, whole - 1},
	} {
		b := newCrowdedSender(t)
		for _, p := range tt.packets {
			b.backlog.put(p)
		}
		equal(t, name, b.sendAll()-len(tt.packets), tt.want)
	}
}

func TestThinFlowPassesBulkThatWaits(t *testing.T) {
	b := newCrowdedSender(t)
	b.backlog.put(ofFlow(2, 1000, 0))
	b.sendAll()
	b.backlog.put(ofFlow(3, 1000, 0))
	equal(t, "frames beside a used quarter", b.sendAll(), 1)
}

// The peer reports only when it must. The download goes on, and gets the whole window back.
func TestBulkNeverWaitsForAReportThatIsNotDue(t *testing.T) {
	b := newCrowdedSender(t)
	b.backlog.put(ofFlow(2, 1000, 0))
	peer := wire.NewReceiver(wire.StreamWindow)
	for sent := 0; sent < memoryBytes; {
		frames := 0
		for b.nextBatch(); b.frames > 0; b.nextBatch() {
			for rest := b.buf[wire.HeaderBytes:b.end]; len(rest) > 0; frames++ {
				f, err := wire.Next(rest, false)
				equal(t, "frame", errors.Join(err, peer.Receive(f.Bytes)), nil)
				rest = rest[f.Bytes:]
			}
			sent += b.ipBytes
		}
		report, due := peer.Due()
		if !due {
			t.Fatalf("after %d bytes both ends wait", sent)
		}
		equal(t, "report", b.s.credit.update(report), nil)
		b.download(frames)
	}
	equal(t, "frames without a thin flow", b.sendAll(), 17)
}

// Otherwise the handshake of each download would slow its first 16 MiB.
func TestOnlyAThinFlowBesideBulkShortensTheWindow(t *testing.T) {
	quarter := int(wire.StreamWindow.Bytes) / 4
	for underWay, want := range map[int]bool{quarter: false, quarter + 1: true} {
		q, kernel := newTun(t, false)
		b := newSession(config(), q, Connection{Conn: discard{}}).sender
		b.s.credit.spend(underWay, 1)
		put(t, kernel, false, bareTCP(2, flagSYN|flagACK))
		b.nextBatch()
		equal(t, "a thin flow is active", b.backlog.hasThinFlow(), want)
	}
}
