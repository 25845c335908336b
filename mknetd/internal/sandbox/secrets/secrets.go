// Package secrets knows where programs usually keep keys and passwords.
package secrets

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mknet/internal/lazyre"
	"mknet/internal/workload"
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

// Files returns the paths of the secrets. Most of them do not exist.
func Files(env workload.Environment) (paths []string) {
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
	for _, name := range inProject {
		if info, err := os.Stat(name); err == nil && !info.IsDir() { // .env is also a usual name of Python's venv
			paths = append(paths, name)
		}
	}
	return paths
}

// Beside returns the files among the secrets that have none, and that ssh needs with an agent.
func Beside(home string) []string {
	return []string{filepath.Join(home, ".ssh/known_hosts"), filepath.Join(home, ".ssh/config")}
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
