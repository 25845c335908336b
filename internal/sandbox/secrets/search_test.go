package secrets

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mknet/internal/sandbox/plan"
)

func TestSearchKnowsFilesByTheirNames(t *testing.T) {
	secret := strings.Fields(`prod.env.old app.env.production a.tfvars.backup a.tfvars.example .env~ .env.swp _netrc
		a.tfstate.backup a.tfstate.1700000000.backup id_rsa.old server.pem.bak service-account.json deploy
		infra/modules/db/a.tfvars .flaskenv .dev.vars .dev.vars.staging .envs/.production/.postgres`)
	other := strings.Fields(`deploy.pub lone.pub app.env.schema.ts jest.environment-defaults.js notes.bak
		.terraform/modules/modules.json .terraform/modules/vpc/a.tfvars`)
	dir := t.TempDir()
	for _, name := range slices.Concat(secret, other) {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte("-----BEGIN PRIVATE KEY-----"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	search := Search{WorkingDir: dir, Own: []string{dir}, AsUser: func(do func() error) error { return do() }}
	if err := search.Run(nil, nil); err != nil {
		t.Fatal(err)
	}
	for _, name := range slices.Concat(secret, other) {
		isFound := slices.ContainsFunc(search.found, func(r plan.Row) bool { return r.Path == filepath.Join(dir, name) })
		if isFound != slices.Contains(secret, name) {
			t.Errorf("%s: found is %v", name, isFound)
		}
	}
}
