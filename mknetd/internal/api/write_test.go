package api

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

// slowReply is like a list of thousands of endpoints on a busy node.
type slowReply struct{}

func (slowReply) MarshalJSON() ([]byte, error) {
	time.Sleep(2 * DefaultLimits.Reply)
	return []byte("{}"), nil
}

type deadlineRecorder struct {
	*httptest.ResponseRecorder
	deadline time.Time
}

func (r *deadlineRecorder) SetWriteDeadline(deadline time.Time) error {
	r.deadline = deadline
	return nil
}

func TestEncodingTakesNoTimeFromTheCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Server{limits: DefaultLimits}
		w := &deadlineRecorder{ResponseRecorder: httptest.NewRecorder()}
		s.write(w, http.StatusOK, slowReply{})
		if left := time.Until(w.deadline); left != DefaultLimits.Reply || w.Body.String() != "{}" {
			t.Errorf("the caller has %s to read %q, want %s", left, w.Body, DefaultLimits.Reply)
		}
	})
}
