package pump

import (
	"crypto/cipher"
	"encoding/binary"

	"mknet/shim/internal/gcm"
	wire "mknet/spec/pump"
)

// Key encrypts the frames of one lane in one direction with AES-256-GCM.
type Key [32]byte

// String keeps a key out of logs.
func (Key) String() string { return "key(secret)" }

// GoString keeps a key out of %#v.
func (Key) GoString() string { return "key(secret)" }

// sealer encrypts or decrypts the batches of one lane and direction, in order. A plain
// session has a nil sealer.
type sealer struct {
	aead    cipher.AEAD
	batches uint64
	nonce   [12]byte // the number of a batch, big endian; a local variable would be allocated
}

// laneSealer prefers the caller's cipher to a key.
func laneSealer(aead cipher.AEAD, k *Key) *sealer {
	if aead != nil {
		return &sealer{aead: aead}
	}
	return newSealer(k)
}

func newSealer(k *Key) *sealer {
	if k == nil {
		return nil
	}
	return &sealer{aead: gcm.New((*[32]byte)(k))}
}

// next returns the nonce of the next batch.
func (s *sealer) next() []byte {
	binary.BigEndian.PutUint64(s.nonce[4:], s.batches)
	s.batches++
	return s.nonce[:]
}

// seal encrypts a batch, which begins with room for a header, and returns the bytes to
// send. They are wire.SealOverheadBytes longer.
func (s *sealer) seal(b []byte) []byte {
	if s == nil {
		return b[wire.HeaderBytes:]
	}
	wire.PutHeader(b, wire.Sealed, len(b)-wire.HeaderBytes+wire.SealOverheadBytes)
	return s.aead.Seal(b[:wire.HeaderBytes], s.next(), b[wire.HeaderBytes:], b[:wire.HeaderBytes])
}

// open decrypts the body of a sealed frame in place.
func (s *sealer) open(header, body []byte) ([]byte, error) {
	plain, err := s.aead.Open(body[:0], s.next(), body, header)
	if err != nil {
		return nil, ErrUnsealed // the cause has no details
	}
	return plain, nil
}
