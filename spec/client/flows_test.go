package client

import (
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"mknet/spec/api"
)

func TestFlowsAsksForTheNextPageWhileTheCallerWorks(t *testing.T) {
	pages := map[string]api.FlowPage{
		"":  {Flows: []api.Flow{{Seq: 1}}, Next: "a", More: true},
		"a": {Flows: []api.Flow{{Seq: 2}}, Next: "b", More: true},
		"b": {Flows: []api.Flow{{Seq: 3}}, Next: "c"},
	}
	asked := make(chan string, 10)
	socket := filepath.Join(t.TempDir(), "s")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var req api.FlowRequest
		_ = json.NewDecoder(r.Body).Decode(&req) // a wrong cursor fails the test
		asked <- req.After
		_ = json.NewEncoder(w).Encode(pages[req.After])
	})
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: handler, ReadTimeout: time.Minute}}
	server.Start()
	defer server.Close()
	c, err := New(socket)
	if err != nil {
		t.Fatal(err)
	}
	var kept []api.Flow
	err = c.Flows(t.Context(), api.FlowRequest{}, func(page api.FlowPage) error {
		kept = append(kept, page.Flows...)
		for after := "none"; page.More && after != page.Next; {
			select {
			case after = <-asked:
			case <-time.After(20 * time.Second):
				t.Fatalf("no request for the page after %q", page.Next)
			}
		}
		return nil
	})
	hasSeq := func(f api.Flow, seq uint64) bool { return f.Seq == seq }
	if err != nil || !slices.EqualFunc(kept, []uint64{1, 2, 3}, hasSeq) || len(asked) > 0 {
		t.Errorf("got %v, %v and %d more requests, want the records 1 to 3", kept, err, len(asked))
	}
}
