package allowlist

import (
	"fmt"
	"strings"
	"testing"
)

func TestOptionsChangeTheMeaning(t *testing.T) {
	host := Options{Host: true}
	stored := Options{Stored: true}
	for _, c := range []struct {
		options             Options
		text, want, warning string
	}{
		{Options{Private: true}, "a.test, 192.0.2.1:80", "a.test/private 192.0.2.1:80", ""},
		{Options{Idle: true, Host: true}, ".localhost:80", "*.localhost:80", ""},
		{host, "192.0.2.1:1/private a.test:65535/private/udp", "192.0.2.1:1 a.test:65535/udp/private", ""},
		{host, "localhost:443 localhost:65535", "localhost:443 localhost:65535", ""},
		{host, ".a.test", "*.a.test a.test", ""},
		{host, ".a", "*.a a", "every name of that top-level domain"},
		{host, "db", "db", "gets no search domain"},
		{host, "localhost", "", "opens nothing"},
		{host, "https://a.test?x", "a.test", "all of a.test:443"},
		{host, "git+ssh://a.test udp://192.0.2.1:9", "a.test:22 192.0.2.1:9/udp", ""},
		{host, "wss://a.test tls://b.test ws://c.test sftp://d.test", "a.test b.test c.test:80 d.test:22", ""},
		{host, "git://a.test mysql://b.test mongodb://c.test", "a.test:9418 b.test:3306 c.test:27017", ""},
		{host, "postgres://a.test postgresql://b.test", "a.test:5432 b.test:5432", ""},
		{stored, "'a.test, b.test", "a.test b.test", "without its partner"},
		{stored, "a.test not b.test !c.test", "a.test !c.test", "the rest of a line is left out"},
		{stored, "a.test ; !b.test c.test", "a.test c.test !b.test", "part of a comment"},
		{stored, "a.test, deny\nb.test", "b.test", "the rest of a line is left out"},
		{host, "\"a.test\nb.test\"", "a.test b.test", ""},
		{stored, "!a.test", "!a.test", ""},
		{stored, "host,db\na.test,cache", "host db a.test cache", "whole domain name"},
	} {
		l := mustParse(t, c.options, c.text)
		wantText(t, c.text, spelled(l.Set), c.want)
		wantPart(t, c.text, strings.Join(l.Warnings, "\n"), c.warning)
	}
	wantText(t, "size", mustParse(t, host, "a.test:1,2-9 !b.test").Size, "3")
}

// Each refused text stands beside a nearly equal one that is a list.
func TestNearMissesOfRefusals(t *testing.T) {
	for _, c := range []struct{ refused, cause, accepted string }{
		{"a.test, deny", "whether it is allowed", "a.test\ndeny"},
		{"a.test\n'b.test", `line 2: "b.test": has a quote`, "a.test\nb.test'"},
		{"'\n-\na.test", "line 3", "''\n-\na.test"},
		{"'\na.test", "without its partner", "a.test'\nb.test"},
		{"'a.test','b.test", "without its partner", "'a.test','b.test'"},
		{"host,state\na.test,bad", `"host": is the heading`, "db,state\na.test,bad"},
		{"state,host\nbad,a.test", "heading of a table", "b.test,host\nbad,a.test"},
		{"host,state\nb.test\na.test,bad", "line 1", "host\nb.test\na.test,bad"},
		{"url,db\na.test,b", "heading of a table", "url,db\na.test,b.test\nc"},
		{"a.test .org", "end of the word before", "a.test, .org"},
		{"* .a.test", "end of the word before", "- .a.test"},
		{"* .b.test a.test", "end of the word before", "* a.test .b.test"},
		{"0.0.0.0 a.test", "in a hosts file", "0.0.0.0, a.test 0.0.0.0"},
		{"_a.test b.test_", "punctuation", "_a.test b.test c.test_"},
		{"a.test; db", "prose", "a.test;db"},
		{"db a.test", "prose", "localhost a.test"},
		{"* ;", "every site", "*;"},
		{"*,*,a.test", "every site", "*,*"},
		{"- *\n- a.test", "every site", "- *"},
		{`"a.test *"`, "every site", `a.test "*"`},
		{"* // a.test", "comment", "* # a.test"},
		{"a.test,* // x", "every site", "a.test,*:443 // x"},
		{"**a.test", "a.test", "**a.test**,"},
		{"a.test`", "a.test", "`a.test`"},
		{"[a.test", "a.test", "[a.test]"},
		{"a.test]", "a.test", "[2001:db8::1],[2001:db8::2]"},
		{"\"a.test\nb.test'", "without its partner", "\"a.test\nb.test\""},
		{"a\u0335.test", "U+0335", "a\u0334.test"},
		{"a\u0338.test", "U+0338", "a\u0339.test"},
		{"·a.test", "U+00B7", "l·l.test"},
		{"a\x7f.test", "U+007F", "a_.test"},
		{"a~.test", "label", "a-b.test"},
		{"a\u05d0.test", "international", "\u05d0.test"},
		{"https://.a.test", "all names below it", "https://a.test"},
		{"https://:443", "no valid URL", "https://a:443"},
		{".", "want an address", ".a"},
		{".192.0.2.1", "want an address", ".192.0.2.a"},
		{"::ffff:192.0.2.0/120", "want an address", "::ffff:192.0.2.0"},
		{"[::2]80", "a colon", "[::2]/udp"},
		{"a.test:private", "the port must", "a.test:1/private"},
		{"a.test:1-65536", "the port must", "a.test:1-65535"},
		{"a.test:65536-65535", "the port must", "a.test:65535-65535"},
		{"a.test:a", "the port must", "a.test:9"},
	} {
		wantRefusal(t, Options{Idle: true}, c.cause, c.refused)
		mustParse(t, Options{Idle: true}, c.accepted)
	}
	mustParse(t, Options{}, "a.test", "#")
	wantRefusal(t, Options{}, "opens nothing", "localhost")
	wantRefusal(t, Options{}, "a localhost of its own", "localhost:53/udp,80")
	_, err := Parse(Options{}, "a.test\nb.test", "a.test:1/icmp")
	wantText(t, "a text of one line", err, `"a.test:1/icmp": icmp has no ports`)
}

func TestCleanedTexts(t *testing.T) {
	for text, want := range map[string]string{
		"a.test # it's": "false", `["a.test"]`: "false", "https://a.test": "false",
		"'a.test'": "true", "- a.test": "true", "a.test // x": "true", "## Sites\na.test": "true",
	} {
		wantText(t, text, mustParse(t, Options{}, text, "b.test").Cleaned, want)
	}
	wantText(t, "null", spelled(mustParse(t, Options{}, "null").Set), "null")
	wantText(t, "an array", spelled(mustParse(t, Options{}, "[a.test, [::2]:1]").Set), "a.test [::2]:1")
	wantText(t, "JSON", spelled(mustParse(t, Options{}, `["a.test # x","b.test"]`).Set), "a.test b.test")
}

func TestEmptyLists(t *testing.T) {
	for file, want := range map[string]string{
		"": "false false", "#": "false true", "# mode: audit\n": "true true", "# mode: audit\na.test": "false false",
	} {
		wantText(t, file, fmt.Sprint(IsEmptyList([]byte(file), false), IsEmptyList([]byte(file), true)), want)
	}
}
