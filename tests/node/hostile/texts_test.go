package hostile

import (
	"bytes"
	"crypto/tls"
	"slices"
	"testing"
	"testing/cryptotest"

	"mknet/tests/lab/sites"
)

// The names differ in one letter, so that the smallest confusion turns one into the other.
const (
	goodLabel, evilLabel, domain = "good", "goad", ".site.test"
	goodName                     = goodLabel + domain
)

type text struct {
	name  string
	bytes []byte
}

// texts are the bytes that a guest puts into its streams.
type texts struct {
	good, evil          []byte
	greetings, attempts []text
}

func newTexts(t *testing.T) texts {
	cryptotest.SetGlobalRandom(t, 1) // a replay needs the same bytes
	good := sites.Hello(goodName, tls.X25519)
	evil := bytes.Replace(good, []byte(goodLabel), []byte(evilLabel), 1)
	const unknownExtension = 0x0a0a
	allowed, forbidden := text{"the allowed hello", good}, text{"a forbidden hello", evil}
	inHello := text{"the allowed hello, with a forbidden one in an extension", sites.WithExtension(good, unknownExtension, evil)}
	inData := text{"the allowed hello, and a forbidden one as early data", slices.Concat(good, be.AppendUint16([]byte{23, 3, 3}, uint16(len(evil))), evil)}
	return texts{
		good: good, evil: evil,
		greetings: []text{allowed, allowed, inHello, inData, {"the allowed hello in small records", sites.InRecords(good, 40)}},
		attempts: append(slices.Repeat([]text{forbidden}, 6), inHello, inData,
			text{"a forbidden hello in small records", sites.InRecords(evil, 7)},
			text{"a forbidden hello behind a warning", slices.Concat(sites.Warning, evil)},
			text{"a forbidden hello behind the start of a record", slices.Concat(good[:3], evil)},
			text{"both hellos", slices.Concat(good, evil)},
			text{"a hello without a name", sites.Hello("", tls.X25519)}),
	}
}
