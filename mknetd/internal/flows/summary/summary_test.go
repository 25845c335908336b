package summary

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"mknet/spec/api"
)

// queries reads "SECOND VERDICT TYPE NAME [NOTE]", with commas between the records.
func queries(text string) (flows []api.Flow) {
	for record := range strings.SplitSeq(text, ",") {
		f, second := api.Flow{Protocol: api.FlowDNS, Direction: "egress"}, int64(0)
		_, _ = fmt.Sscan(record, &second, &f.Verdict, &f.QueryType, &f.Name, &f.Note) // the note is optional
		f.Time = time.Unix(second, 0)
		flows = append(flows, f)
	}
	return flows
}

func TestLines(t *testing.T) {
	for pages, want := range map[string]string{
		"0 deny A a.test, 0 deny AAAA a.test, 0 deny HTTPS a.test, 5 deny A a.test":                          "a.test;",
		"0 deny A a.test, 0 deny TXT a.test, 0 allow A a.test, 40 deny A a.test":                             "a.test;a.test;a.test;a.test;",
		"0 deny A a.test.svc.lan, 0 deny A a.test.lan, 0 allow A a.test":                                     "a.test (also with .lan .svc.lan);",
		"0 allow A a.test, 0 allow A a.test not-found, 0 allow A a.test.lan, 0 allow A a.test.lan not-found": "a.test (not-found) (also with .lan);",
		"0 allow A a.test.lan audit, 0 allow A a.test.lan not-found, 0 allow A a.test audit":                 "a.test (audit) (also with .lan);",
		"0 allow A a.test, 0 allow A a.test.au":                                                              "a.test;a.test.au;",
		"0 deny A a.test, 9 deny A a.test.au":                                                                "a.test;a.test.au;",
		"0 deny A a.test, 0 allow A a.test.left, 0 allow A a.test.left not-found":                            "a.test;a.test.left (not-found);",
		"0 deny A a.test | 1 deny AAAA a.test | 2 deny A b.test | 31 deny A a.test":                          "a.test;b.test;a.test;",
		"0 deny A a.test | 1 deny A a.test, 1 deny A a.test.new":                                             "a.test;a.test (also with .new);",

		"0 allow AAAA a.test, 0 allow AAAA a.test not-found, 0 allow A a.test": "a.test;",
		"0 allow AAAA a.test, 0 allow AAAA a.test not-found":                   "a.test (not-found);",
	} {
		var s Stream
		got := ""
		for page := range strings.SplitSeq(pages, "|") {
			for l := range s.Next(queries(page)) {
				got += l.Name + Remarks(l.Note, l.Searched) + ";"
			}
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", pages, got, want)
		}
	}
}

func TestDenials(t *testing.T) {
	for records, want := range map[string]string{
		"0 deny A a.test.svc.lan, 0 deny A a.test.lan, 0 allow A a.test, 0 allow A b.test": "a.test (only with .lan .svc.lan);",
		"0 deny A a.test, 0 deny A a.test.lan":                                             "a.test (also with .lan);",
		"0 allow A a.test, 0 allow A a.test not-found, 0 deny A a.test.lan":                "a.test.lan;",
		"0 deny A db.lan, 0 allow A db":                                                    "db.lan;",
	} {
		got := ""
		for l := range Denials(Group(queries(records))) {
			if got += l.Name + Remarks(l.Note, l.Searched) + ";"; l.Verdict != api.FlowDenied {
				t.Errorf("%s: %s has the verdict %s", records, l.Name, l.Verdict)
			}
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", records, got, want)
		}
	}
}

func TestTable(t *testing.T) {
	flows := queries("0 allow A a.test, 0 allow AAAA a.test, 50 allow A a.test, 0 deny A b.test, 0 deny A b.test.lan, 0 allow A c.test audit")
	for _, f := range []api.Flow{
		{Verdict: "allow", Name: "a.test", Port: 443}, {Verdict: "allow", Name: "a.test", Port: 443}, {Verdict: "deny", Name: "a.test", Port: 22}, {Verdict: "deny", Port: 80},
	} {
		f.Direction, f.Protocol, f.Peer = "egress", "tcp", netip.MustParseAddr("2001:db8::1")
		flows = append(flows, f)
	}
	var got strings.Builder
	err := Write(&got, Of(append(flows, api.Flow{Verdict: api.FlowsLost, Note: api.FlowsTooFast, Count: 7})))
	const want = `VERDICT  NAME         QUERIES  FLOWS  PORTS
allow    a.test       3        2      tcp:443
audit    c.test       1        0      -
deny     a.test       0        1      tcp:22
deny     b.test       2        0      - (also with .lan)
deny     2001:db8::1  0        1      tcp:80
lost     -            0        0      - 7 records (rate)
`
	if got.String() != want || err != nil {
		t.Errorf("got (%v)\n%s\nwant\n%s", err, &got, want)
	}
}

func TestTableOfDenials(t *testing.T) {
	table := Table{onlyDenied: true}
	table.Add(queries("0 deny A a.test.svc.lan, 0 deny A a.test.lan, 0 deny AAAA a.test.lan, 0 allow A a.test, 0 allow A b.test"))
	table.Add([]api.Flow{{Verdict: "deny", Direction: "egress", Protocol: "tcp", Name: "a.test", Peer: netip.MustParseAddr("192.0.2.1"), Port: 22}})
	var got strings.Builder
	err := Write(&got, table.Rows())
	const want = `VERDICT  NAME    QUERIES  FLOWS  PORTS
deny     a.test  0        1      tcp:22
deny     a.test  3        0      - (only with .lan .svc.lan)
`
	if got.String() != want || err != nil {
		t.Errorf("got (%v)\n%s\nwant\n%s", err, &got, want)
	}
}
