package delqueue

import (
	"context"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func TestReplayKeepsUnfinishedEntries(t *testing.T) {
	q, err := Open(t.TempDir()+"/queue", true)
	if err != nil {
		t.Fatal(err)
	}
	defer q.Close()
	for _, id := range []string{"a", "b", "c"} {
		if err := q.Enqueue(Entry{Attachment: endpoint.Attachment{Network: "n", ContainerID: id, IfName: "eth0"}, BootID: "b", Daemon: "d", QueuedAt: time.Now()}); err != nil {
			t.Fatal(err)
		}
	}
	replies := []api.Code{api.NotFound, api.Unavailable}
	settled, kept, err := q.Replay(t.Context(), 2, func(Entry) bool { return true }, func(context.Context, Entry) error {
		defer func() { replies = replies[1:] }()
		return api.Errorf(replies[0], "no")
	})
	if settled != 1 || kept != 1 || api.CodeOf(err) != api.Unavailable {
		t.Errorf("settled %d, kept %d, %v; want 1, 1 and the error", settled, kept, err)
	}
	if left, err := q.List(); err != nil || len(left) != 2 || left[0].Claimed || left[1].Claimed {
		t.Errorf("got %+v, %v; want two free entries", left, err)
	}
}
