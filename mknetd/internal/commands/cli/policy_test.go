package cli

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mknet/mknetd/internal/commands/subcmd"
	specapi "mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

func (d *fakeDaemon) ApplyPolicy(
	_ context.Context, req specapi.PolicyApplyRequest, _ endpoint.Process,
) (specapi.PolicyChange, error) {
	objects, err := policy.Parse([]byte(req.Manifest))
	if err != nil {
		return specapi.PolicyChange{}, err
	}
	if objects[0].Key().Name == "refuse" {
		return specapi.PolicyChange{}, &specapi.Error{Code: specapi.InvalidArgument, Message: "m", Details: []string{"SecurityGroup/refuse: spec: fault one", "fault two"}}
	}
	var out specapi.PolicyChange
	for _, o := range objects {
		out.Results = append(out.Results, specapi.PolicyResult{PolicyName: specapi.PolicyName{Kind: string(o.Key().Kind), Name: o.Key().Name}, Action: "created"})
	}
	out.Warnings = []string{"not enforced yet"}
	return out, nil
}

func (d *fakeDaemon) DeletePolicy(
	_ context.Context, req specapi.PolicyDeleteRequest, _ endpoint.Process,
) (specapi.PolicyChange, error) {
	var out specapi.PolicyChange
	for _, o := range req.Objects {
		out.Results = append(out.Results, specapi.PolicyResult{PolicyName: o, Action: "deleted"})
	}
	return out, nil
}

func (d *fakeDaemon) Policies(_ context.Context, kind policy.Kind, name string) (specapi.PolicyList, error) {
	if name == "none" {
		return specapi.PolicyList{}, nil
	}
	return specapi.PolicyList{Documents: []specapi.PolicyDocument{{
		PolicyName: specapi.PolicyName{Kind: "SecurityGroup", Name: "web"}, File: "applied.yaml",
		Manifest: `{"apiVersion":"mknet.internal/v1","kind":"SecurityGroup","metadata":{"name":"web"},"spec":{}}`,
	}}}, nil
}

func TestPolicyCommands(t *testing.T) {
	flags := started(t, &fakeDaemon{})
	file := func(text string) string {
		path := filepath.Join(t.TempDir(), "p.yaml")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	group := func(name string) string {
		return "apiVersion: mknet.internal/v1\nkind: SecurityGroup\nmetadata: {name: " + name + "}\nspec: {}\n"
	}
	for _, c := range []struct {
		name           string
		args           []string
		status         int
		stdout, stderr string // parts
	}{
		{
			"apply two files",
			[]string{"apply", "-f", file(group("web")), "-f", file(group("db"))},
			subcmd.ExitOK, "securitygroup/web created\nsecuritygroup/db created\n", "warning: not enforced yet",
		},
		{
			"faults",
			[]string{"apply", "-f", file(group("refuse"))},
			subcmd.ExitRefused, "", "  SecurityGroup/refuse: spec: fault one\n  fault two\n",
		},
		{"no file", []string{"apply", "-f", "/nowhere"}, subcmd.ExitUsage, "", "/nowhere"},
		{"get", []string{"get", "sg"}, subcmd.ExitOK, "SecurityGroup  web   applied.yaml", ""},
		{"get yaml", []string{"get", "-o", "yaml"}, subcmd.ExitOK, "kind: List", ""},
		{"get none", []string{"get", "sg/none"}, subcmd.ExitRefused, "", "no such document"},
		{"get an unknown kind", []string{"get", "pods"}, subcmd.ExitUsage, "", `kind "pods"`},
		{
			"delete",
			[]string{"delete", "acl/a", "attachment/t"},
			subcmd.ExitOK, "networkacl/a deleted\nattachment/t deleted\n", "",
		},
		{"delete without a name", []string{"delete", "acl"}, subcmd.ExitUsage, "", "give KIND/NAME"},
	} {
		t.Run(c.name, func(t *testing.T) {
			status, stdout, stderr := execute(t, Program{}, append(append([]string{"policy"}, c.args...), flags...)...)
			if status != c.status || !strings.Contains(stdout, c.stdout) || !strings.Contains(stderr, c.stderr) {
				t.Errorf("got %d\n%s\n%s\nwant %d\n%s\n%s", status, stdout, stderr, c.status, c.stdout, c.stderr)
			}
		})
	}
	// apply accepts the output of get.
	_, text, _ := execute(t, Program{}, append([]string{"policy", "get", "-o", "yaml"}, flags...)...)
	status, stdout, stderr := execute(t, Program{}, append([]string{"policy", "apply", "-f", file(text)}, flags...)...)
	if status != subcmd.ExitOK || stdout != "securitygroup/web created\n" {
		t.Errorf("round trip: got %d %q %q", status, stdout, stderr)
	}
}
