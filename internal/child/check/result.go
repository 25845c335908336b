package check

// Result is the output of -o json.
type Result struct {
	Passed   bool              `json:"passed"` // every step has run and passed
	Steps    []Step            `json:"steps"`
	Notes    []string          `json:"notes,omitempty"` // facts that limit a verdict
	Versions map[string]string `json:"versions"`

	// A figure is missing if its step has not passed.
	BootSeconds           float64 `json:"bootSeconds,omitempty"`           // from the launcher's start to the job's
	MegabitsPerSecond     float64 `json:"megabitsPerSecond,omitempty"`     // of one connection, each way at once
	RoundTripMilliseconds float64 `json:"roundTripMilliseconds,omitempty"` // the median for small UDP packets
}

// Step is the outcome of one step.
type Step struct {
	Name    string  `json:"name"`
	Title   string  `json:"title"`
	Verdict Verdict `json:"verdict"`
	Detail  string  `json:"detail,omitempty"` // why it has failed, or has not run
	Seconds float64 `json:"seconds"`
}

// Verdict says how a step has ended.
type Verdict string

// The verdicts. An interrupted step counts as not run.
const (
	Passed Verdict = "passed"
	Failed Verdict = "failed"
	NotRun Verdict = "not run"
)

func (r Result) count(v Verdict) (n int) {
	for _, s := range r.Steps {
		if s.Verdict == v {
			n++
		}
	}
	return n
}
