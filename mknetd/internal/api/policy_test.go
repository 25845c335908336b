package api_test

import (
	"context"
	"strings"
	"testing"

	"mknet/mknetd/internal/policy/lists"
	specapi "mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

func (f *fake) ApplyPolicy(_ context.Context, req specapi.PolicyApplyRequest, _ endpoint.Process) (specapi.PolicyChange, error) {
	if strings.Contains(req.Manifest, "wrong") {
		return specapi.PolicyChange{}, &specapi.Error{Code: specapi.InvalidArgument, Message: "the documents are refused", Details: []string{"a", "b"}}
	}
	return specapi.PolicyChange{Results: []specapi.PolicyResult{{PolicyName: specapi.PolicyName{Kind: "SecurityGroup", Name: "web"}, Action: "created"}}, Warnings: []string{"w"}}, nil
}

func (f *fake) ChangeList(
	context.Context, endpoint.Generation, lists.Edit, endpoint.Process,
) (specapi.PolicyChange, error) {
	return specapi.PolicyChange{Results: []specapi.PolicyResult{{PolicyName: specapi.PolicyName{Kind: "endpoint", Name: "web"}, Action: "changed"}}}, nil
}

func (f *fake) DeletePolicy(_ context.Context, req specapi.PolicyDeleteRequest, _ endpoint.Process) (specapi.PolicyChange, error) {
	var out specapi.PolicyChange
	for _, o := range req.Objects {
		if o.Name != "none" {
			out.Results = append(out.Results, specapi.PolicyResult{PolicyName: o, Action: "deleted"})
		}
	}
	return out, nil
}

func (f *fake) Policies(_ context.Context, kind policy.Kind, name string) (specapi.PolicyList, error) {
	if name == "none" {
		return specapi.PolicyList{}, nil
	}
	return specapi.PolicyList{Documents: []specapi.PolicyDocument{{PolicyName: specapi.PolicyName{Kind: string(kind), Name: name}, File: "applied.yaml", Manifest: "{}"}}}, nil
}

func TestPolicyRoutes(t *testing.T) {
	s := serve(t, &fake{})
	for _, c := range []struct {
		name, method, path, body string
		status                   int
		want                     string // a part of the reply
	}{
		{"apply", "POST", "/v1/policy/apply", `{"manifest":"x"}`, 200, `"action":"created"`},
		{"refused", "POST", "/v1/policy/apply", `{"manifest":"wrong"}`, 400, `"details":["a","b"]`},
		{"unknown field", "POST", "/v1/policy/apply", `{"text":"x"}`, 400, `unknown field \"text\"`},
		{"delete by a short kind", "POST", "/v1/policy/delete", `{"objects":[{"kind":"sg","name":"web"}]}`, 200, `"kind":"SecurityGroup","name":"web","action":"deleted"`},
		{"delete a missing one", "POST", "/v1/policy/delete", `{"objects":[{"kind":"acls","name":"none"}]}`, 200, `"results":[]`},
		{"delete nothing", "POST", "/v1/policy/delete", `{"objects":[]}`, 400, "want 1 to 1024"},
		{"delete an unknown kind", "POST", "/v1/policy/delete", `{"objects":[{"kind":"pod","name":"x"}]}`, 400, "objects[0]: needs the kind"},
		{"list", "GET", "/v1/policy?kind=networkacls&name=a", "", 200, `"kind":"NetworkACL","name":"a"`},
		{"list nothing", "GET", "/v1/policy?name=none", "", 200, `"documents":[]`},
		{"list an unknown kind", "GET", "/v1/policy?kind=pod", "", 400, `kind \"pod\" is not known`},
	} {
		t.Run(c.name, func(t *testing.T) {
			status, _, body := s.do(t, c.method, c.path, c.body)
			if status != c.status || !strings.Contains(string(body), c.want) {
				t.Errorf("got %d %s, want %d with %s", status, body, c.status, c.want)
			}
		})
	}
}
