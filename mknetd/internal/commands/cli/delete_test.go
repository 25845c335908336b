package cli

import (
	"strings"
	"testing"

	"mknet/spec/endpoint"
)

func TestDeleteSparesTheReplacementOfALeftover(t *testing.T) {
	left := sample("aa112233445566778899aabbccddeeff", endpoint.Deleting)
	replacement := sample("bb112233445566778899aabbccddeeff", endpoint.Ready)
	left.Pod.Name = "web"
	replacement.Pod.Name = "web"
	flags := started(t, &fakeDaemon{endpoints: []endpoint.Endpoint{left, replacement}})
	status, _, messages := execute(t, Program{}, append([]string{"delete", "web"}, flags...)...)
	if status == 0 || !strings.Contains(messages, "names 2 endpoints") {
		t.Errorf("got status %d and %q, want a refusal", status, messages)
	}
}
