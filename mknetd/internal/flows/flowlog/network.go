package flowlog

import (
	"cmp"
	"context"
	"time"

	"mknet/spec/api"
)

// batchRecords bounds the memory for one busy endpoint.
const batchRecords = 16 * pageRecords

// OfEndpoint passes on the records of one endpoint, if it has any, without those of traces.
func (l *Log) OfEndpoint(ctx context.Context, id uint64, since time.Time, use func([]api.Flow)) error {
	err := l.inBatches(ctx, id, filter{since, func(f *api.Flow) bool { return !f.Trace }}, use)
	if api.CodeOf(err) == api.NotFound {
		return nil
	}
	return err
}

func (l *Log) inBatches(ctx context.Context, id uint64, wanted filter, use func([]api.Flow)) error {
	var batch []api.Flow
	for at := uint64(0); ctx.Err() == nil; {
		v, flows, err := l.next(id, "", at, wanted, nil)
		if err != nil {
			return err
		}
		at = v.at
		batch = append(batch, flows...)
		if at >= v.end {
			use(batch)
			return nil
		}
		if len(batch) >= batchRecords {
			use(batch)
			batch = nil
		}
	}
	return ctx.Err()
}

// Link is a recorded endpoint, which may have ended.
type Link struct {
	ID                       uint64 // for OfEndpoint
	Container, Name, Network string
}

// Links returns all recorded endpoints.
func (l *Log) Links() (all []Link, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.drainLocked(); err != nil {
		return nil, err
	}
	for id, log := range l.history.logs {
		container := cmp.Or(log.pod.UID, log.attachment.ContainerID)
		all = append(all, Link{id, container, cmp.Or(log.pod.Name, container), log.attachment.Network})
	}
	return all, nil
}
