package secrets

import (
	"slices"
	"strings"

	"mknet/internal/sandbox/plan"
	"mknet/internal/text/charset"
	"mknet/internal/text/lazyre"
)

// Verdict says what a file is known to have.
type Verdict int

// The verdicts, the mildest first.
const (
	Public   Verdict = iota // the command may read it
	Doubtful                // it is hidden, but stops no start
	Secret
)

// stage can end a name, as in DB_PASS_PROD.
const stage = `(_(PROD|DEV|TEST|STAG)[A-Z]*)?$`

// passwordWords end the name of a secret that a person chooses, so that it can be a small number.
const passwordWords = `(PASS(W[A-Z]*|PHRASE|CODE)?|PWD?|PIN)\d*` + stage

var (
	// secretName and publicName serve variables and files alike.
	secretName = lazyre.New(`(?i)TOKEN\d*($|_)|SECRET|PASSW|PASSPHRASE|CREDENTIAL|(API|PRIVATE|ACCESS)KEY|WEBHOOK|` +
		`(^|_)(KEY|PASS|PWD?|PAT|JWT)\d*($|_)|_AUTH_(CONFIG|IDENT)$|^(BW|OP)_SESSION|` +
		`(KEYS?|TOKENS?|AUTH|CREDS|SALT|PEPPER|SEED|MNEMONIC|AUTHORIZATION|BEARER|COOKIE)\d*$|` + passwordWords)
	// publicName matches the exceptions: keys that open nothing, the names of servers, and words that only end alike.
	publicName = lazyre.New(`(?i)(^|_)(CACHE|SORT|PARTITION|PUBLIC)_KEY$|^GIT_CONFIG_KEY_|` +
		`_(HOST|PORT|ENDPOINT|ADDR|REGION)$|ENDPOINT_URL|(VAULT|DATABASE|DB|REGISTRY|INDEX)_UR[LI]$|` +
		`^(OLD)?PWD$|(ASK|BY)PASS` + stage + `|(HASH|RANDOM_)SEED$|MAX_\w*TOKENS$`)
	passwordName = lazyre.New(`(?i)` + passwordWords)
	// placeName ends the name of a setting that only says where a secret is.
	placeName = lazyre.New(`(?i)_(PATH|FILE|DIR)$`)

	switchValue = lazyre.New(`^((?i:true|false|yes|no|on|off|null|none)|[01]|\$\{\w+\})?$`)
	smallNumber = lazyre.New(`^-?\d{1,5}(\.\d{1,3})?$`)
	// wordAndNumber matches a password as people choose it, such as Summer2026.
	wordAndNumber = lazyre.New(`[[:alpha:]]{4}[[:punct:]]?\d`)
	// syllables matches letters and digits as people write them, and hardly any random ones.
	syllables = lazyre.New(`^([a-z]*([A-Z]{1,5}[a-z]{2,}|[A-Z][a-z])*[A-Z]{0,5}|[A-Z]+)` +
		`(\d{1,6}([a-z]{1,2}\d?|[A-Z]{1,2})?)?$|^\d+[a-z]*$`)

	// envLine has a name, a value and a comment. The name has no long part, because base64 can end in "=" too.
	envLine = lazyre.New(`^(?:export\s+)?((?:[[:alnum:]]{0,20}[_.-])*[[:alnum:]]{1,20})\s*=` +
		`\s*?("[^"]*"|'[^']*'|.*?)(\s+#.*)?$`)
)

// IsSecretName reports whether the name of a variable or a setting suggests a secret.
func IsSecretName(name string) bool {
	return secretName.MatchString(name) && !publicName.MatchString(name)
}

// namesSecret reports whether a setting is a secret by its name.
func namesSecret(name, value string) bool {
	return IsSecretName(name) && !isTrivial(name, value) && (!placeName.MatchString(name) || isRandom(value))
}

// isTrivial reports whether a value is no secret even under a name that suggests one.
func isTrivial(name, value string) bool {
	return switchValue.MatchString(value) || smallNumber.MatchString(value) && !passwordName.MatchString(name)
}

// isRandom reports whether a text has a long run of letters and digits that no person would write.
func isRandom(text string) bool {
	const leastBytes = 8
	isSign := func(c rune) bool { return (c < '0' || c > '9') && (c|0x20 < 'a' || c|0x20 > 'z') }
	return slices.ContainsFunc(strings.FieldsFunc(text, isSign), func(run string) bool {
		return len(run) >= leastBytes && !syllables.MatchString(run)
	})
}

// Known has the lines that a command can read anyway, because its project has committed them.
type Known map[string]bool

// Add notes the lines of a file.
func (k Known) Add(text string) {
	for _, line := range linesOf(text) {
		k[spelling(line)] = true
	}
}

// Judge returns the worst verdict on the lines of a row's file. A line passes if it is known, or survives the row's
// redaction. Any other line is a secret, unless the file has settings.
func (k Known) Judge(row plan.Row, text string) (worst Verdict) {
	redacted := Known{}
	redacted.Add(row.Text)
	for _, line := range linesOf(text) {
		switch key := spelling(line); {
		case k[key] || redacted[key]:
		case row.IsSettings:
			worst = max(worst, k.judgeLine(line))
		default:
			return Secret
		}
	}
	return worst
}

// judgeLine judges a line of a settings file. A comment can have a setting too, or a pasted key.
func (k Known) judgeLine(line string) Verdict {
	rest := strings.TrimLeft(line, "#/ \t")
	parts := envLine().FindStringSubmatch(rest)
	if parts == nil {
		isComment := line == "" || line[0] == '#' || strings.HasPrefix(line, "//")
		switch {
		case isRandom(rest) || redactFile("", rest) != rest || redactScript(rest) != rest:
			return Secret
		case isComment && slices.ContainsFunc(strings.Fields(rest), hintsAtSecret):
			return Doubtful
		case isComment:
			return Public
		case !strings.Contains(rest, " ") && IsSecretName(rest):
			return Secret
		}
		return Doubtful
	}
	name, value, comment := parts[1], unquote(parts[2]), k.judgeLine(strings.TrimSpace(parts[3]))
	isComputed := strings.HasPrefix(value, "$(") // as in .envrc, from a password manager
	switch {
	case k[name+"="+value] || isTrivial(name, value):
		return comment
	case namesSecret(name, value) && !isComputed || isRandom(value) || redactValue(value) != value:
		return Secret
	case redactScript(value) != value: // a script can have more assignments in a line
		return Secret
	}
	return max(Doubtful, comment)
}

// hintsAtSecret reports whether a word of a comment names a secret, or may be a password.
func hintsAtSecret(word string) bool { return IsSecretName(word) || wordAndNumber.MatchString(word) }

// linesOf returns the lines that have text, without the space around it.
func linesOf(text string) (lines []string) {
	for line := range strings.Lines(charset.Decode([]byte(text))) {
		if line := strings.TrimSpace(line); line != "" {
			lines = append(lines, line)
		}
	}
	return lines
}

// spelling returns an assignment as NAME=VALUE, without export and quotes. Its comment may have a secret, and stays.
func spelling(line string) string {
	if parts := envLine().FindStringSubmatch(line); parts != nil {
		return parts[1] + "=" + unquote(parts[2]) + parts[3]
	}
	return line
}

func unquote(value string) string {
	value = strings.TrimSpace(value)
	if len(value) > 1 && strings.ContainsAny(value[:1], `"'`) && value[0] == value[len(value)-1] {
		return value[1 : len(value)-1]
	}
	return value
}
