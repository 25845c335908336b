package controller

import (
	"strings"
	"testing"
	"testing/synctest"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func TestUnknownPodIsRefusedForNow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Controller{pods: newPods()}
		_, err := c.Admit(t.Context(), endpoint.Pod{Namespace: "shop", Name: "web", UID: "x"})
		if api.CodeOf(err) != api.Unavailable || !strings.Contains(err.Error(), "shop/web") {
			t.Errorf("got %v", err)
		}
	})
}
