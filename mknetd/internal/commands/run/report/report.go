// Package report tells the user what a job has missed, and how to allow it.
package report

import (
	"fmt"
	"slices"

	"mknet/mknetd/internal/flows/advice"
	"mknet/mknetd/internal/flows/summary"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// Job is a command or a child that has ended.
type Job struct {
	advice.Workload
	Status       int
	Stopped      bool // its user has asked for the end, so no hidden path has caused Status
	Hidden       Hidden
	Usage        *api.Traffic // nil if it is unknown
	Relayed      []Relayed
	RefusedPorts []uint16 // closed TCP ports of its own localhost that it has tried; a job that learns gets them all
}

// Hidden has the secrets that a job has lost, as words for a shell.
type Hidden struct {
	Variables, Settings []string
	Paths               []string // the other secrets, which only a failed job names
	Folders             bool     // users' data is hidden
}

// Relayed counts the connections of one port between the host's loopback and the job's.
type Relayed struct {
	Direction   string `json:"direction"` // egress if the job has connected to the host, else ingress
	Port        uint16 `json:"port"`      // on the host
	Connections int    `json:"connections"`
}

// Report is the file of `run --report`. Scripts read these keys, and no list is null.
type Report struct {
	Name      string        `json:"name"`
	Status    int           `json:"status"`
	Denied    []summary.Row `json:"denied"`       // also losses, and what only audit has allowed
	Known     []summary.Row `json:"knownDenials"` // of --deny
	Allowed   []summary.Row `json:"allowed"`
	Localhost []Relayed     `json:"localhost"`
	Hints     []string      `json:"hints"`
	Allow     []string      `json:"allow"` // entries that cure the denials
	Usage     *api.Traffic  `json:"usage"`

	hidden Hidden // has paths only if the job has failed
	audits bool
	cures  map[string][]string // the same, by the name or address of their row
}

// Of returns the report on a job.
func Of(job Job) Report {
	adviser := advice.New(job.Workload)
	cures := findCures(adviser)
	if job.Status != 0 && !job.Learns {
		adviser.HintUnknownName()
	}
	r := Report{
		Name:      job.Name,
		Status:    job.Status,
		Denied:    notNull(summary.Of(adviser.Missed)),
		Known:     notNull(summary.Of(adviser.Known)),
		Allowed:   notNull(summary.Of(adviser.Allowed)),
		Localhost: notNull(job.Relayed),
		Hints:     notNull(slices.Concat(adviser.Hints(), job.localhostHints())),
		audits:    !job.Learns && job.Spec.EgressDefault == policy.Audit,
		cures:     cures,
		Usage:     job.Usage,
		hidden:    Hidden{Variables: job.Hidden.Variables, Settings: job.Hidden.Settings},
	}
	r.Allow = r.curesOf(r.Denied)
	if (job.Status != 0 && !job.Stopped) || len(r.Denied) > 0 {
		r.hidden = job.Hidden
	}
	return r
}

func notNull[T any](list []T) []T { return append([]T{}, list...) }

// maxCures keeps the entries for a port scan short.
const maxCures = 8

func findCures(adviser *advice.Adviser) map[string][]string {
	cures := map[string][]string{}
	for line := range summary.Group(adviser.Missed) {
		need, ok := adviser.Cure(line)
		if !ok {
			continue
		}
		entry := need.Entry()
		if adviser.IsToLocalhost(line.Flow) {
			entry = fmt.Sprint("localhost:", line.Port)
		}
		row := advice.Subject(line.Name, line.Peer)
		if entry != "" && len(cures[row]) < maxCures && !slices.Contains(cures[row], entry) {
			cures[row] = append(cures[row], entry)
		}
	}
	return cures
}

func (r Report) curesOf(rows []summary.Row) []string {
	entries := []string{}
	for _, row := range rows {
		entries = append(entries, r.cures[advice.Subject(row.Name, row.Peer)]...)
	}
	slices.Sort(entries)
	return slices.Compact(entries)
}
