package lineapi_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"mknet/mknetd/internal/api/lineapi"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// engine has endpoints and notes the changes. A call of another method panics.
type engine struct {
	lineapi.Creator
	lineapi.Engine
	all     []endpoint.Endpoint
	changes []string
}

func (e *engine) List(_ context.Context, f api.Filter) ([]endpoint.Endpoint, error) {
	return slices.DeleteFunc(slices.Clone(e.all), func(ep endpoint.Endpoint) bool { return !f.Match(ep) }), nil
}

func (e *engine) Find(sel api.Selector) (endpoint.Endpoint, error) {
	for _, ep := range e.all {
		if ep.Attachment == sel.Attachment {
			return ep, nil
		}
	}
	return endpoint.Endpoint{}, api.Errorf(api.NotFound, "no endpoint")
}

func (e *engine) note(what string, gen endpoint.Generation) {
	e.changes = append(e.changes, what+" "+endpoint.Find(e.all, gen.String())[0].ContainerID)
}

func (e *engine) Delete(_ context.Context, req api.DeleteRequest, _ *os.File, _ endpoint.Process) (api.DeleteReply, error) {
	e.note("delete", req.Generation)
	return api.DeleteReply{}, nil
}

func (e *engine) Release(_ context.Context, req api.ReleaseRequest, _ endpoint.Process) (api.DeleteReply, error) {
	e.note("release", req.Generation)
	return api.DeleteReply{}, nil
}

func (e *engine) Unbind(_ context.Context, gen endpoint.Generation, _ api.UnbindRequest, _ endpoint.Process) error {
	e.note("unbind", gen)
	return nil
}

func request(method, fields string) []byte {
	return fmt.Appendf(nil, `{"version":1,"request_id":"r","method":%q,"endpoint":{%s}}`, method, fields)
}

func TestChangesHitOnlyWhatTheyName(t *testing.T) {
	boot, otherBoot := strings.Repeat("a", 32), strings.Repeat("b", 32)
	made := func(id, sandbox string, owned bool) endpoint.Endpoint {
		ep := endpoint.Endpoint{Generation: endpoint.NewGeneration(), Attachment: endpoint.Attachment{Network: "n", ContainerID: id, IfName: "eth0"}}
		if ep.Namespace.Owned = owned; sandbox != "" {
			ep.Binding = &endpoint.Binding{Sandbox: endpoint.Sandbox{ID: sandbox, Generation: boot}}
		}
		return ep
	}
	all := []endpoint.Endpoint{made("job-10", "", false), made("job-20", "box-20", true), made("job-30", "box-30", false)}
	del := func(id string, ep endpoint.Endpoint) []byte {
		return request("DEL", fmt.Sprintf(`"network_name":"n","container_id":%q,"if_name":"eth0","generation":"%s"`, id, ep.Generation))
	}
	sandbox := func(method, id, generation string) []byte {
		return request(method, fmt.Sprintf(`"sandbox_id":%q,"sandbox_generation":%q`, id, generation))
	}
	for _, c := range []struct {
		name   string
		line   []byte
		code   api.Code
		change string
	}{
		{"DEL", del("job-10", all[0]), "", "delete job-10"},
		{"DEL of a name's beginning", del("job-1", all[0]), "", ""},
		{"DEL with another's generation", del("job-10", all[1]), api.StaleGeneration, ""},
		{"DEL of a bound endpoint", del("job-30", all[2]), api.FailedPrecondition, ""},
		{"RELEASE", sandbox("RELEASE", "box-20", boot), "", "release job-20"},
		{"RELEASE of CNI's endpoint", sandbox("RELEASE", "box-30", boot), "", "unbind job-30"},
		{"RELEASE of a name's beginning", sandbox("RELEASE", "box-2", boot), "", ""},
		{"RELEASE without a name", sandbox("RELEASE", "", boot), api.InvalidArgument, ""},
		{"UNBIND of another boot", sandbox("UNBIND", "box-20", otherBoot), api.StaleGeneration, ""},
	} {
		e := &engine{all: all}
		var call lineapi.Call
		err := call.Parse(c.line)
		if err == nil {
			err = call.Do(t.Context(), e, e, endpoint.Process{})
		}
		if got := strings.Join(e.changes, ", "); got != c.change || codeOf(err) != c.code {
			t.Errorf("%s: got %q and %v, want %q and code %q", c.name, got, err, c.change, c.code)
		}
	}
}

// codeOf counts a wrong identifier as package api does.
func codeOf(err error) api.Code {
	if err == nil {
		return ""
	}
	if _, ok := errors.AsType[*endpoint.IdentifierError](err); ok {
		return api.InvalidArgument
	}
	return api.CodeOf(err)
}

func TestParse(t *testing.T) {
	const names = `"network_name":"n","container_id":"c","if_name":"eth0"`
	for line, want := range map[string]api.Code{
		string(request("DEL", names)):                       "",
		string(request("DEL", names+`,"of_a_later_one":1`)): "",
		string(request("DEL", names+`,"container_id":"d"`)): api.InvalidArgument,
		string(request("ADD", names)):                       api.InvalidArgument,
		string(request("ADD", names+`,"policy":{}`)):        api.Unsupported,
		string(request("LIST", "")):                         api.Unsupported,
		`{"version":2,"request_id":"r","method":"DEL"}`:     api.Unsupported,
		`{"version":1,"request_id":"r","method":"DEL"}`:     api.InvalidArgument,
		"{": api.InvalidArgument,
	} {
		if err := new(lineapi.Call).Parse([]byte(line)); codeOf(err) != want {
			t.Errorf("%s: got %v, want code %q", line, err, want)
		}
	}
}

// The client matches a reply by its ID, and refuses unknown fields.
func TestRefusalHasTheRequestID(t *testing.T) {
	var call lineapi.Call
	refused, _ := errors.AsType[*api.Error](call.Parse(request("LIST", "")))
	line, err := call.Reply(refused)
	var got map[string]any
	if err != nil || json.Unmarshal(line, &got) != nil || got["request_id"] != "r" || got["error"] == nil || len(got) != 3 || line[len(line)-1] != '\n' {
		t.Errorf("got %q, %v", line, err)
	}
}
