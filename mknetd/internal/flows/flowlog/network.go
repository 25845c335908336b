package flowlog

import (
	"cmp"
	"context"
	"time"

	"mknet/spec/api"
)

// batchRecords bounds the memory for one busy endpoint.
const batchRecords = 16 * pageRecords

// OfNetwork passes on the records of all containers that have had a link in a network. It includes their
// other links, because any of them may have the default route. Each batch is of one endpoint.
func (l *Log) OfNetwork(ctx context.Context, network string, since time.Time, use func([]api.Flow)) error {
	ids, err := l.linksOfContainers(network)
	if err != nil {
		return err
	}
	for _, id := range ids {
		if err := l.OfEndpoint(ctx, id, since, use); err != nil {
			return err
		}
	}
	return nil
}

// OfEndpoint passes on the records of one endpoint, if it has any.
func (l *Log) OfEndpoint(ctx context.Context, id uint64, since time.Time, use func([]api.Flow)) error {
	err := l.inBatches(ctx, id, func(f *api.Flow) bool { return !f.Time.Before(since) }, use)
	if api.CodeOf(err) == api.NotFound {
		return nil
	}
	return err
}

func (l *Log) inBatches(ctx context.Context, id uint64, wanted func(*api.Flow) bool, use func([]api.Flow)) error {
	var batch []api.Flow
	for at := uint64(0); ctx.Err() == nil; {
		v, flows, err := l.next(id, "", at, wanted)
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

func (l *Log) linksOfContainers(network string) (ids []uint64, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.drainLocked(); err != nil {
		return nil, err
	}
	containerOf := func(log *endpointLog) string { return cmp.Or(log.pod.UID, log.attachment.ContainerID) }
	members := map[string]bool{}
	for _, log := range l.history.logs {
		if log.attachment.Network == network {
			members[containerOf(log)] = true
		}
	}
	for id, log := range l.history.logs {
		if members[containerOf(log)] {
			ids = append(ids, id)
		}
	}
	return ids, nil
}
