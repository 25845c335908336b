package secrets

import (
	"slices"
	"strings"
	"testing"
)

// Each text has "S3CRET" in its secrets, and "keep" in each value that selects a server or an account.
var files = map[string]string{
	".npmrc": "registry=https://keep.test/npm/\n@a:registry=https://u:S3CRET@keep.test:4873/\n//keep.test/:_authToken=S3CRET\n" +
		"_auth = \"S3CRET==\"\n//keep.test/:_password=S3CRET\n# //old.test/:_authToken=S3CRET\nkeep-auth=true",
	".yarnrc": "registry \"https://keep.test\"\n\"//keep.test/:_authToken\" \"S3CRET\"\n",
	".yarnrc.yml": "npmRegistryServer: https://keep.test\nnpmScopes:\n  keep:\n    npmAuthToken: >-\n      S3CRET\n" +
		"    npmAuthIdent: u:S3CRET\n    npmRegistryServer: 'https://keep.test'\n",
	".bunfig.toml": "[install]\nregistry = { token = \"S3CRET\", url = \"https://keep.test\" }\n",
	"pip.conf":     "[global]\nindex-url = https://S3CRET@keep.test/simple\nextra-index-url =\n    https://u:p@S3CRET@keep.test\n",
	".pypirc":      "[pypi]\nrepository: https://keep.test\nusername = keep\npassword: S3CRET with S3CRET\n",
	"config.toml":  "[registries.keep]\ntoken = '''S3CRET'''\nindex = \"sparse+https://keep.test/\"\n[registry]\ntoken = \"\"\"\nS3CRET\"\"\"\n",
	"env":          "GOPROXY=https://u:S3CRET@keep.test,https://keep.test:8080,https://S3CRET@keep.test\nGOPRIVATE=keep.test\n",
	"settings.xml": "<?xml version=\"1.0\"?>\n<settings><!-- S3CRET --><servers><server><id>a</id>\n<password>S3CRET</password></server></servers>" +
		"<proxy><host>keep.test</host><password><![CDATA[<S3CRET]]></password></proxy>\n" +
		"<mirror><url>https://u:S3CRET@keep.test</url></mirror><gpg.passphrase>\nS3CRET\n</gpg.passphrase></settings>",
	"NuGet.Config": "<configuration><add key=\"a\" value=\"https://keep.test\"/><packageSourceCredentials>" +
		"<add key=\"ClearTextPassword\" value=\"S3CRET\"/></packageSourceCredentials></configuration>",
	"gradle.properties": "org.gradle.jvmargs=-Dkeep\nnexusUrl=https://keep.test\nodd=S3CRET\nsigningKey=a\\\n  S3CRET\n" +
		"systemProp.https.proxyHost=keep.test\nsystemProp.https.proxyPassword=S3CRET\n",
	"config.json": `{"auths":{"keep.test":{"auth":"S3CRET","identitytoken":"S3\"S3CRET"}},"currentContext":"keep"}`,
	"hosts.yml":   "keep.test:\n    users:\n        keep:\n            oauth_token: S3CRET\n    oauth_token: S3CRET\n    user: keep\n",
	"config":      "[profile keep]\naws_secret_access_key = S3CRET\nendpoint_url = https://keep.test\nregion = keep\n",
	".bashrc": "export GH_TOKEN=S3CRET A=keep\n[ -t 0 ] && API_KEY='S3CRET S3CRET'; keep\n" +
		"DB_URL=\"pg://u:S3CRET@keep\"\nNPM_TOKEN=$(keep)\nkey=keep\n",
	".my.cnf": "[client]\npassword=S3CRET\nhost=keep.test\ndatabase=keep\n",
	".gitconfig": "[url \"https://x:S3CRET@keep.test/\"]\n\tinsteadOf = git@keep.test:\n[credential \"https://keep.test\"]\n" +
		"\thelper = \"!echo password=S3CRET; keep\"\n[http]\n\textraHeader = Authorization: S3CRET\n[user]\n\tsigningkey = ~/keep.pub\n",
}

func TestFilesKeepTheirServersAndLoseTheirSecrets(t *testing.T) {
	for name, clean := range files {
		for _, text := range []string{clean, "\ufeff" + clean, strings.ReplaceAll(clean, "\n", "\r\n")} {
			got := redactFile(name, text)
			if strings.Contains(got, "S3CRET") || strings.Count(got, "keep") != strings.Count(text, "keep") {
				t.Errorf("%s:\n%q\nhas become\n%q", name, text, got)
			}
		}
	}
}

func TestFileWithoutSecretsStaysAsItIs(t *testing.T) {
	for _, text := range []string{
		"//a.test/:_authToken=${NPM_TOKEN}\nalways-auth=true\nregistry=https://auth:4873/\n_authToken=\n",
		"{\n\t\"auths\": {\n\t\t\"a.test\": {}\n\t},\n\t\"auth\": null,\n\t\"credsStore\": \"pass\"\n}",
		"[credential]\n\thelper = store\n[url \"ssh://git@a.test/\"]\n\tinsteadOf = https://a.test/@scope\n",
		"# Put your token here, and keep the key safe.\nnpmAuthToken: \"${TOKEN}\"\n",
	} {
		if got := redactFile("", text); got != text {
			t.Errorf("%q has become %q", text, got)
		}
	}
}

func TestVariables(t *testing.T) {
	const removed = "removed"
	for _, c := range []struct{ name, value, want string }{
		{"GH_TOKEN", "a", removed},
		{"AWS_SECRET_ACCESS_KEY", "a", removed},
		{"npm_config__auth", "a", removed},
		{"DOCKER_AUTH_CONFIG", "a", removed},
		{"SLACK_WEBHOOK_URL", "https://a.test/b", removed},
		{"SSHPASS", "a", removed},
		{"DBPASS", "1234", removed},
		{"API_KEYS", "a", removed},
		{"DB_PASS2", "a", removed},
		{"DB_PW_PROD", "a", removed},
		{"DB_PASSWORT", "a", removed},
		{"PWD", "/a", "/a"},
		{"OLDPWD", "/a", "/a"},
		{"GIT_ASKPASS", "/a", "/a"},
		{"TOKEN_FILE", "/a/b", "/a/b"},
		{"PYTHONHASHSEED", "4294967295", "4294967295"},
		{"ALLOWED_TOKEN", "a", "a"},
		{"CACHE_KEY", "a", "a"},
		{"SSH_AUTH_SOCK", "/a", "/a"},
		{"AZURE_KEY_VAULT_URL", "https://a.test", "https://a.test"},
		{"IMAGE", "a.test/b:1@sha256:2", "a.test/b:1@sha256:2"},
		{"DATABASE_URL", "postgres://u:p@a.test/db", "postgres://u@a.test/db"},
		{"REDIS_URL", "redis://:p@a.test/2", "redis://@a.test/2"},
		{"PIP_INDEX_URL", "https://token@a.test/simple", "https://a.test/simple"},
		{"JDBC_URL", "jdbc:mysql://a.test/db?password=p&user=u", "jdbc:mysql://a.test/db?password=&user=u"},
		{"CONNECTION", "Server=a.test;Password=p;Database=db", "Server=a.test;Password=;Database=db"},
		{"DSN", "u:p@tcp(a.test)/db", "u@tcp(a.test)/db"},
		{"GIT_CONFIG_KEY_0", "http.extraheader", "http.extraheader"},
		{"GIT_CONFIG_VALUE_0", "Authorization: a", ""},
		{"GIT_CONFIG_VALUE_1", "https://a.test", "https://a.test"},
	} {
		others := []string{"GIT_CONFIG_KEY_0=http.extraheader", "GIT_CONFIG_KEY_1=url.https://b.test.insteadOf"}
		rest, hidden := Known{}.Without(append(others, c.name+"="+c.value), []string{"ALLOWED_TOKEN"})
		got, isSet := rest.Lookup(c.name)
		if !isSet {
			got = removed
		}
		if got != c.want || slices.Contains(hidden, c.name) != (c.want != c.value) {
			t.Errorf("%s=%s: got %q and the names %q, want %q", c.name, c.value, got, hidden, c.want)
		}
	}
}
