package client

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func errorOf[T any](_ T, err error) error { return err }

func TestEachKindOfCallWaitsForARestart(t *testing.T) {
	const patience = 8 * time.Second
	socket := filepath.Join(t.TempDir(), "s")
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c, err := New(socket, WithPatience(patience))
		if err != nil {
			t.Fatal(err)
		}
		for name, call := range map[string]func() error{
			"PROVISION":             func() error { return errorOf(c.Provision(ctx, api.ProvisionRequest{})) },
			"ADD with a descriptor": func() error { return errorOf(c.CreateEndpoint(ctx, api.CreateRequest{}, os.Stdin)) },
			"ATTACH": func() error {
				_, _, err := c.Attach(ctx, endpoint.Generation{1}, api.AttachRequest{Queues: 1})
				return err
			},
		} {
			began := time.Now()
			err := call()
			if waited := time.Since(began).Truncate(time.Second); !errors.Is(err, ErrUnreachable) || waited != patience {
				t.Errorf("%s: got %v after %s, want ErrUnreachable after %s", name, err, waited, patience)
			}
		}
	})
}

func TestResultOfARepeatedCall(t *testing.T) {
	away := &UnreachableError{Reason: NotThere}
	broken := &UnreachableError{Reason: Broken}
	late := &UnreachableError{Reason: TimedOut}
	refusal := api.Errorf(api.NotFound, "no endpoint")
	for name, tt := range map[string]struct{ first, later, want error }{
		"mknetd returns":                {away, nil, nil},
		"the answer is lost":            {broken, nil, nil},
		"mknetd may have done the call": {broken, away, broken},
		"a timeout is final":            {late, nil, late},
		"a refusal is final":            {refusal, nil, refusal},
	} {
		synctest.Test(t, func(t *testing.T) {
			next := tt.first
			got := (&Client{patience: time.Second}).repeat(t.Context(), func() error {
				err := next
				next = tt.later
				return err
			})
			if !errors.Is(got, tt.want) {
				t.Errorf("%s: got %v, want %v", name, got, tt.want)
			}
		})
	}
}
