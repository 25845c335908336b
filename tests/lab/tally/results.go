package main

import (
	"regexp"
	"slices"
	"strings"

	"mknet/tests/lab/suite"
)

// result is one run of a test or of a subtest.
type result struct {
	name     string
	action   string // pass, fail or skip; empty if it has not ended, as after a panic or a timeout
	output   []string
	subtests []*result
}

// packageResults collects the events of one package.
type packageResults struct {
	tests  []*result
	latest map[string]*result // by name; -count repeats a name
	output []string           // of no test
}

func (p *packageResults) add(e event) {
	if e.Action == "run" {
		p.begin(e.Test)
	}
	test := p.latest[e.Test]
	switch {
	case test == nil:
		p.output = append(p.output, e.Output)
	case isEnd(e.Action):
		test.action = e.Action
	case !strings.HasPrefix(e.Output, "=== "):
		test.output = append(test.output, e.Output)
	}
}

func (p *packageResults) begin(name string) {
	test := &result{name: name}
	top, _, isSubtest := strings.Cut(name, "/")
	if parent := p.latest[top]; isSubtest && parent != nil {
		parent.subtests = append(parent.subtests, test)
	} else {
		p.tests = append(p.tests, test)
	}
	p.latest[name] = test
}

func isEnd(action string) bool { return action == "pass" || action == "fail" || action == "skip" }

func (r *result) withSubtests() []*result { return append([]*result{r}, r.subtests...) }

func (r *result) depth() int { return strings.Count(r.name, "/") }

func (r *result) passed() bool { return r.action == "pass" }

func (r *result) failed() bool { return r.action == "fail" || r.action == "" }

// hasRun is false for a test that has only started subtests, which were all skipped.
func (r *result) hasRun() bool {
	return r.passed() && (len(r.subtests) == 0 || slices.ContainsFunc(r.subtests, (*result).passed))
}

var logLine = regexp.MustCompile(`^\s+\S+\.go:\d+: (.*)`)

// whySkipped returns the reason if this machine could not run the test, or a part of it. Otherwise it returns "".
func (r *result) whySkipped() string {
	for _, part := range r.withSubtests() {
		if part.action != "skip" {
			continue
		}
		reason := "no reason given"
		for _, line := range part.output {
			if match := logLine.FindStringSubmatch(line); match != nil {
				reason = match[1]
			}
		}
		if !strings.HasSuffix(reason, suite.RunsElsewhere) {
			return reason
		}
	}
	return ""
}
