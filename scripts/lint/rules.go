//go:build ruleguard

// Package rules has the ruleguard rules that gocritic runs for .golangci.yml.
package rules

import "github.com/quasilyte/go-ruleguard/dsl"

// messageText finds code that searches or compares a message. It knows a message by its name, or by a call of Error.
func messageText(m dsl.Matcher) {
	isMessage := func(v dsl.Var) bool {
		return v.Type.Underlying().Is("string") &&
			(v.Text.Matches(`(?i)\b(message|msg|problem|why|because|what|do|advice|hint|cure|warning)\)*$`) ||
				v.Text.Matches(`\.Error\(\)|Sprint\(err\)|\b(Degraded|Warnings|Details|Faults)\[\w+\]$`))
	}
	const advice = `$s is a message: branch on a type or a reason code, never on its words`

	m.Match(
		`strings.Contains($s, $_)`, `strings.EqualFold($s, $_)`, `strings.Index($s, $_)`, `strings.LastIndex($s, $_)`,
		`strings.HasPrefix($s, $_)`, `strings.HasSuffix($s, $_)`, `strings.Cut($s, $_)`, `strings.CutLast($s, $_)`,
		`strings.CutPrefix($s, $_)`, `strings.CutSuffix($s, $_)`,
		`$_.MatchString($s)`, `$_.FindString($s)`, `$_.FindStringSubmatch($s)`, `regexp.MatchString($_, $s)`,
		`switch $s { $*_ }`,
	).Where(isMessage(m["s"])).At(m["s"]).Report(advice)

	m.Match(`$s == $words`, `$s != $words`).
		Where(isMessage(m["s"]) && m["words"].Const && !m["words"].Text.Matches(`^""$`)).
		Report(advice)
}
