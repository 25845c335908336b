package hostile

import "math/rand/v2"

// dice make all choices, so that a seed repeats them.
type dice struct{ *rand.Rand }

func newDice(seed uint64) dice {
	var key [32]byte
	be.PutUint64(key[:], seed)
	return dice{rand.New(rand.NewChaCha8(key))}
}

func (d dice) oneIn(n int) bool { return d.IntN(n) == 0 }

// pick returns one of the choices. Repeat a choice to make it more likely.
func pick[T any](d dice, choices ...T) T { return choices[d.IntN(len(choices))] }

// distance returns a number of either sign: a few bytes, a segment, a window, or anything.
func (d dice) distance() int32 {
	return (1 + d.Int32N(pick[int32](d, 4, 16, 300, 10_000, 100_000, 1<<31-1))) * pick[int32](d, 1, 1, -1)
}

func (d dice) noise(bytes int) []byte {
	b := make([]byte, bytes)
	for i := range b {
		b[i] = byte(d.Uint32())
	}
	return b
}
