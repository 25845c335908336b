// Package secrets knows where programs usually keep keys and passwords.
package secrets

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"mknet/internal/job/workload"
	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/plan"
	"mknet/internal/text/lazyre"
)

var (
	inHome = []string{
		".ssh", ".gnupg", ".password-store", ".local/share/keyrings", ".netrc", ".git-credentials", ".vault-token",
		".aws", ".azure", ".kube", ".oci", ".docker/config.json", ".terraform.d/credentials.tfrc.json",
		".npmrc", ".pypirc", ".cargo/credentials", ".cargo/credentials.toml", ".gem/credentials", ".m2/settings.xml",
		".gradle/gradle.properties", ".pgpass", ".my.cnf", ".cache/huggingface/token",
		".claude/.credentials.json", ".codex/auth.json", ".gemini/oauth_creds.json",
		".bash_history", ".zsh_history", ".mozilla", ".thunderbird",
	}
	inConfig = []string{
		"gh/hosts.yml", "glab-cli", "git/credentials", "gcloud", "containers/auth.json", "rclone", "op", "sops",
		"google-chrome", "chromium", "BraveSoftware",
	}
	inProject = []string{".env", ".env.local"}
	// pathVariables move such files elsewhere.
	pathVariables = []string{
		"GNUPGHOME", "KUBECONFIG", "AWS_SHARED_CREDENTIALS_FILE", "GOOGLE_APPLICATION_CREDENTIALS", "NETRC", "PGPASSFILE",
	}
)

// Rows returns a row for each place of a secret. Their paths are not resolved, and most of them do not exist.
func Rows(env workload.Environment, workingDir string) (rows []plan.Row) {
	row := plan.Row{Kind: plan.Hidden, By: plan.Cover, Preset: true}
	for _, path := range ofUser(env) {
		row.Path = path
		rows = append(rows, row)
	}
	row.OnlyFile = true // .env is also a usual name of Python's venv
	for _, dir := range fspath.Upwards(workingDir) {
		for _, name := range inProject {
			row.Path = filepath.Join(dir, name)
			rows = append(rows, row)
		}
	}
	return rows
}

func ofUser(env workload.Environment) (paths []string) {
	home := cmp.Or(env.Get("HOME"), "/nonexistent")
	for _, name := range inHome {
		paths = append(paths, filepath.Join(home, name))
	}
	for _, name := range inConfig {
		paths = append(paths, filepath.Join(cmp.Or(env.Get("XDG_CONFIG_HOME"), home+"/.config"), name))
	}
	for _, name := range pathVariables {
		paths = append(paths, filepath.SplitList(env.Get(name))...)
	}
	return paths
}

// Beside returns the files among the secrets that have none, and that ssh and git need with an agent.
func Beside(home string) (paths []string) {
	dir := filepath.Join(home, ".ssh")
	for _, e := range fspath.Entries(fspath.Resolved(dir)) {
		isPublic := strings.HasSuffix(e.Name(), ".pub") && e.Type().IsRegular()
		if isPublic || slices.Contains([]string{"known_hosts", "config", "allowed_signers"}, e.Name()) {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths
}

var (
	secretName = lazyre.New(`(?i)TOKEN($|_)|SECRET|PASSWORD|PASSWD|PASSPHRASE|CREDENTIAL|APIKEY|` +
		`(^|_)(KEY|PASS|PAT)($|_)|_(AUTH|PWD)$|` +
		`^GIT_CONFIG_(COUNT|VALUE_)`) // git fails if only its KEY variables are missing
	urlPassword = lazyre.New(`://[^/@\s]*:[^/@\s]+@`)
)

// Without returns the variables that look like no secret, and the allowed ones.
func Without(env workload.Environment, allowed []string) workload.Environment {
	return slices.DeleteFunc(slices.Clone(env), func(variable string) bool {
		name, value, _ := strings.Cut(variable, "=")
		return !slices.Contains(allowed, name) && (secretName.MatchString(name) || urlPassword.MatchString(value))
	})
}
