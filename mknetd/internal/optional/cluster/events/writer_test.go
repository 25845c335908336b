package events

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"mknet/mknetd/internal/optional/cluster/kubeapi"
	"mknet/tests/lab/netlab"
)

const noReply = -1

// eventServer stores Events as the API server does. It needs no socket, so synctest can run it.
type eventServer struct {
	mu      sync.Mutex
	events  map[string]*corev1.Event // by name
	calls   int
	failure int // an HTTP status, or noReply
}

func newEventServer(t *testing.T) (*eventServer, *Writer) {
	s := &eventServer{events: map[string]*corev1.Event{}}
	scheme := runtime.NewScheme()
	netlab.Must(t, corev1.AddToScheme(scheme))
	core, err := rest.RESTClientFor(&rest.Config{
		Host: "api.example", Transport: s,
		ContentConfig: rest.ContentConfig{
			GroupVersion:         &corev1.SchemeGroupVersion,
			NegotiatedSerializer: serializer.NewCodecFactory(scheme).WithoutConversion(),
		},
	})
	netlab.Must(t, err)
	return s, NewWriter(&kubeapi.Client{Core: core}, "here", slog.New(slog.DiscardHandler))
}

func (s *eventServer) RoundTrip(r *http.Request) (*http.Response, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls++
	reply := httptest.NewRecorder()
	switch s.failure {
	case noReply:
		return nil, errors.New("the API server is away")
	case 0:
		reply.WriteHeader(s.store(r))
	default:
		reply.Header().Set("Retry-After", "1")
		reply.WriteHeader(s.failure)
	}
	return reply.Result(), nil
}

func (s *eventServer) store(r *http.Request) (status int) {
	patched := s.events[path.Base(r.URL.Path)]
	event := cmp.Or(patched, &corev1.Event{})
	err := json.NewDecoder(r.Body).Decode(event)
	switch {
	case err != nil:
		return http.StatusBadRequest
	case r.Method == http.MethodPatch && patched == nil:
		return http.StatusNotFound
	case r.Method == http.MethodPost && s.events[event.Name] != nil:
		return http.StatusConflict
	}
	s.events[event.Name] = event
	return http.StatusOK
}

func (s *eventServer) fail(with int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failure = with
}

func (s *eventServer) wantCalls(t *testing.T, least, most int) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.calls < least || s.calls > most {
		t.Errorf("%d calls with the failure %d, want %d to %d", s.calls, s.failure, least, most)
	}
}

// wantEvents looks for words in "NAMESPACE REASON COUNT MESSAGE;".
func (s *eventServer) wantEvents(t *testing.T, count int, words string) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	var all strings.Builder
	for _, e := range s.events {
		fmt.Fprintf(&all, "%s %s %d %s;\n", e.Namespace, e.Reason, e.Count, e.Message)
	}
	if strings.Count(all.String(), words) != count {
		t.Errorf("want %d Events with %q, got\n%s", count, words, &all)
	}
}

func podReference(namespace, name string) corev1.ObjectReference {
	return corev1.ObjectReference{Kind: "Pod", Namespace: namespace, Name: name, UID: types.UID(namespace + name)}
}

func TestEventSurvivesARestartAndItsExpiry(t *testing.T) {
	s, w := newEventServer(t)
	write := func(message string, writtenBefore bool) {
		w.write(t.Context(), w.newEvent(podReference("shop", "box"), "Reason", message, "same"), writtenBefore)
		s.wantEvents(t, 1, message)
		s.wantEvents(t, 1, "Reason")
	}
	write("first", false)
	write("restarted", false)
	clear(s.events)
	write("expired", true)
}
