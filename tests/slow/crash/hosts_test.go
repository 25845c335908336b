package crash

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// Files in a worker's folder.
const (
	visitsFile   = "visits.json"
	outcomesFile = "outcomes.jsonl"
)

// play gives each part to a private host, several in parallel, and returns the outcomes. A
// visit without a point is a story without a crash.
func play(t *testing.T, dir string, parts [][]visit, hosts int) []outcome {
	t.Helper()
	all, limit := make([][]outcome, len(parts)), make(chan struct{}, hosts)
	defer showProgress(dir, len(slices.Concat(parts...)))()
	var work sync.WaitGroup
	for i, part := range parts {
		work.Go(func() {
			limit <- struct{}{}
			defer func() { <-limit }()
			var err error
			if all[i], err = playApart(filepath.Join(dir, fmt.Sprint("host-", i)), part); err != nil {
				t.Error(err)
			}
		})
	}
	work.Wait()
	return slices.Concat(all...)
}

// playApart plays visits in a new private host.
func playApart(dir string, visits []visit) (all []outcome, err error) {
	doc, err := json.Marshal(visits)
	if err == nil {
		err = os.MkdirAll(dir, 0o700)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, visitsFile), doc, 0o600)
	}
	if err != nil {
		return nil, err
	}
	if said, ok := netlab.RunAlone("TestEveryCrashPoint", 0, workEnv+"="+dir); !ok {
		err = fmt.Errorf("a private host failed:\n%s", bytes.ReplaceAll(said, []byte("\x16"), nil)) // without the marks of the testing package
	}
	text, readErr := os.ReadFile(filepath.Join(dir, outcomesFile))
	for line := range strings.Lines(string(text)) {
		var o outcome
		readErr = errors.Join(readErr, json.Unmarshal([]byte(line), &o))
		all = append(all, o)
	}
	return all, errors.Join(err, readErr)
}

// work plays the visits of a worker, with one node for each story.
func work(t *testing.T, dir string) {
	text, err := os.ReadFile(filepath.Join(dir, visitsFile))
	var visits []visit
	if err == nil {
		err = json.Unmarshal(text, &visits)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range stories {
		if !slices.ContainsFunc(visits, func(v visit) bool { return v.Story == s.name }) {
			continue
		}
		t.Run(s.name, func(t *testing.T) {
			n := node.Prepare(t, node.ChildPool6, node.DualPodPool) // its steps include all of IPv4 alone
			for _, v := range visits {
				if v.Story == s.name {
					playOne(t, n, s, v, filepath.Join(dir, outcomesFile))
				}
			}
		})
	}
}

// tidy removes everything that a failed visit has left.
func tidy(t *testing.T, n *node.Node) {
	t.Helper()
	n.Kill(t)
	if out, err := runPurge(n); err != nil {
		t.Errorf("purge: %v\n%s", err, out)
	}
	reset(t, n)
}

// playOne kills a program at one visit. A step that fails is a fault of the check
// "acknowledged".
func playOne(t *testing.T, n *node.Node, s story, v visit, path string) {
	o := &outcome{Visit: v}
	t.Run(strings.ReplaceAll(v.Step+"-"+v.Point, "/", ":"), func(t *testing.T) {
		defer failIfHung(v)()
		defer func() {
			if t.Failed() && o.clean() {
				o.fault(acknowledged, "a step failed, see the test's own words")
			}
			o.keep(t, path)
			if !o.clean() {
				t.Error(o)
				tidy(t, n) // so that the next visit does not fail too
			}
		}()
		if v.Point != "" {
			s.play(t, n, &victim{at: &v}, o)
			return
		}
		record := &victim{dir: t.TempDir()}
		s.play(t, n, record, o)
		o.Visits, o.Declared = record.records(t, s.name)
	})
}
