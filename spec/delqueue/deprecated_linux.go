package delqueue

import (
	"context"
	"errors"
	"io/fs"
	"iter"
	"slices"
	"strings"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// OpenExisting opens the queue if its directory exists.
//
// Deprecated: Use [Open].
func OpenExisting(path string) (*Queue, error) { return Open(path, false) }

// Finished reports whether a DEL with this result leaves nothing to delete.
func Finished(err error) bool {
	return err == nil || slices.Contains([]api.Code{api.NotFound, api.StaleGeneration, api.StaleIdentity}, api.CodeOf(err))
}

// Claim is an entry from [Queue.Take]. Another process may take it too, which is harmless
// because a DEL can be repeated.
type Claim struct {
	Entry
	q     *Queue
	file  string
	ended bool
}

// Settle removes the entry.
func (c *Claim) Settle() error {
	c.ended = true
	return c.q.Done(Item{File: c.file})
}

// Release leaves the entry for later.
func (c *Claim) Release() error {
	if c.ended {
		return nil
	}
	c.ended = true
	err := c.q.dir.Rename(c.file, strings.TrimSuffix(c.file, takenSuffix))
	if errors.Is(err, fs.ErrExist) { // a newer entry replaces it
		return c.Settle()
	}
	return err
}

// Claims iterates over the entries that match, and releases those that are not settled.
//
// Deprecated: Use [Queue.Take].
func (q *Queue) Claims(match func(Entry) bool) iter.Seq2[*Claim, error] {
	return func(yield func(*Claim, error) bool) {
		items, err := q.Take(match)
		more := err == nil || yield(nil, err)
		for _, it := range items {
			c := &Claim{Entry: it.Entry, q: q, file: it.File}
			more = more && yield(c, nil)
			_ = c.Release() // Take also finds an entry that stays taken
		}
	}
}

// ClaimsOf iterates over the entries of one attachment.
//
// Deprecated: Use [Queue.Take].
func (q *Queue) ClaimsOf(a endpoint.Attachment) iter.Seq2[*Claim, error] {
	return q.Claims(func(e Entry) bool { return e.Attachment == a })
}

// Replay calls do for at most limit entries that match, and removes the Finished ones.
//
// Deprecated: mknetd empties the queue.
func (q *Queue) Replay(ctx context.Context, limit int, match func(Entry) bool, do func(context.Context, Entry) error) (settled, kept int, err error) {
	for c, failed := range q.Claims(match) {
		if failed != nil || settled+kept >= limit || ctx.Err() != nil {
			return settled, kept, errors.Join(err, failed)
		}
		if failed = do(ctx, c.Entry); Finished(failed) {
			settled, failed = settled+1, c.Settle()
		} else {
			kept++
		}
		err = errors.Join(err, failed)
	}
	return settled, kept, err
}
