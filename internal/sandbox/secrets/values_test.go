package secrets

import (
	"encoding/base64"
	"encoding/hex"
	"math/rand/v2"
	"strings"
	"testing"

	"mknet/internal/sandbox/plan"
)

// savedForms returns a line of a .env file as people and their editors save it.
func savedForms(line string) []string {
	forms := []string{line, line + "\n", "\ufeff" + line + "\r\n", "# A note\r" + line + "\r", "  " + line + " \n\n"}
	name, value, isSetting := strings.Cut(line, "=")
	if isSetting && line[0] != '#' && !strings.Contains(line, "\n") {
		forms = append(forms, "export "+line, name+`="`+value+`"`, name+" = '"+value+"' # a note",
			line+"  # a note", "# "+line)
	}
	return forms
}

func TestLinesOfSettingsFiles(t *testing.T) {
	known := Known{}
	known.Add("export API_KEY='change me'\r\nDB=pg://u:dev@db/a\nPEM=\"\n")
	for want, lines := range map[Verdict][]string{
		Public: {
			"API_KEY=", "MAX_TOKEN_LENGTH=64", "PASSWORD_MIN_LENGTH=8", "USE_TOKEN=False", "DB_PASSWORD=null", "RATE=0.75",
			"API_KEY=${OTHER}", "API_KEY=change me", "DB=pg://u:dev@db/a", "# Copy this file, and see https://a.test/docs.",
			"###", "// The size of the cluster",
		},
		Doubtful: {
			"NODE_ENV=development", "REGION=us-east-1", "LANG=en_US.UTF-8", "APP=My Cool App", "HAM=火腿", "MODEL=gpt-4o",
			"CHARSET=utf8mb4", "TTL=3600000", "DATA=/home/dev/MyShop/", "SSH_KEY_PATH=/etc/id_ed25519", "BIND=[::1]:80",
			"NEXTAUTH_URL=http://localhost:3000/api/auth", "PYTHONPATH=.", "ALLOWED_HOSTS=localhost,127.0.0.1",
			"DATABASE_URL=file:./dev.db", "RUST_LOG=info,hyper=warn", "MAX_TOKENS=128000", "use flake",
			"JAVA_OPTS=-Xmx512m -XX:+UseG1GC -XX:MaxRAMPercentage=75 -XX:+HeapDumpOnOutOfMemoryError",
			"PROJECT=myshop2go", "TYPE=t3.2xlarge", "API_KEY=$(pass show shop)", "BYPASS_TESTS=all", "ID=internationalization",
			"DB=hunter2", "LOGIN=admin:dark", "URL=https://a.test/?sig=dark", "WORDS=correct horse battery staple",
			"PEM=\"\ndark\n\"", "# the password is dark", "# admin / Summer2026",
		},
		Secret: {
			"DB_PASSWORD=dark", "DB_PASSWORD=1234", "PIN=1234", "DBPASS=dark", "apiToken=dark", "API_KEY=12345678", "SALT=dark",
			"DB_PASS2=Summer2026", "DB_PASS2=1234", "DB_PW_PROD=Summer2026", "DB_PW_PROD=1234", "DB_PASSWORT=Summer2026",
			"DBPASS_PROD=dark", "DB_PIN_PROD=1234", "TOKEN2_A=dark", "ACCESSKEY_ID=dark", "AUTHORIZATION=dark", "COOKIE=dark",
			"API_KEY=change you", "DB_PASSWORD=change me", "JWT_SECRET=/a/b", "DB=pg://u:other@db/a", "db_password = dark",
			"DSN=https://dark@a.test/1", "HOOK=https://a.test/T0B1/x9YqL2mZ", "STRIPE=sk_live_4eC39HqL",
			"DB_PASSWORD=#dark", "SECRET", "c2VjcmV0c2VjcmV0c2VjcmV0MTI=", `"token": "dark",`,
			"# password: dark", "# the old one was x9YqL2mZ", "# pg://u:dark@db", "PORT=1 # TOKEN=dark", "A=b API_KEY=dark",
		},
	} {
		for _, line := range lines {
			for _, text := range savedForms(line) {
				if got := known.Judge(plan.Row{IsSettings: true}, text); got != want {
					t.Errorf("%q: got verdict %d, want %d", text, got, want)
				}
			}
		}
	}
}

// A key with short parts can look like words. It is hidden then, but stops no start.
func TestRandomKeysAreSecrets(t *testing.T) {
	random := rand.NewChaCha8([32]byte{})
	key := make([]byte, 16)
	counts := map[Verdict]int{}
	for range 5000 {
		_, _ = random.Read(key) // it never fails
		encoded := []string{base64.RawURLEncoding.EncodeToString(key), base64.RawStdEncoding.EncodeToString(key)}
		for _, value := range append(encoded, hex.EncodeToString(key)) {
			counts[Known{}.judgeLine("STRIPE="+value)]++
			counts[Known{}.judgeLine("HOOK=https://a.test/"+value)]++
		}
	}
	if counts[Public] > 0 || counts[Doubtful] > counts[Secret]/30 {
		t.Errorf("the verdicts are %v", counts)
	}
}

func TestRedactedFileIsPublicIfItLosesOnlyKnownLines(t *testing.T) {
	known := Known{}
	known.Add("npmAuthToken: >-\n  dummy\n")
	for text, want := range map[string]bool{
		"cache: on\nnpmAuthToken: >-\n  dummy\n": true,
		"cache: on\nnpmAuthToken: >-\n  other\n": false,
	} {
		if got := known.Judge(plan.Row{Text: redactFile(".yarnrc.yml", text)}, text); (got == Public) != want {
			t.Errorf("%q: want public=%v", text, want)
		}
	}
}
