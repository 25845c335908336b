package config

// Values of flows.record.
const (
	RecordSandboxes = "sandboxes"
	RecordAll       = "all"
	RecordNone      = "none"
)

// Flows configures the record of flows.
type Flows struct {
	Record  string `json:"record" example:"all" doc:"endpoints that get flow records: all, none, or sandboxes (those with a policy of their own, a domain name, or egressDefault reject or audit)"`
	File    string `json:"file" example:"/var/log/mknet/flows.jsonl" doc:"file that gets all flow records as JSON lines"`
	FileMiB int    `json:"fileMegabytes" example:"500" doc:"size in MiB at which mknetd rotates flows.file to FILE.old"`
}

func (c Flows) check(f *faults) {
	f.choice("flows.record", c.Record)
	if c.File != "" {
		f.path("flows.file", c.File)
	}
	if c.FileMiB < 1 || c.FileMiB > 1<<20 {
		f.add("flows.fileMegabytes", "%d must be from 1 to %d", c.FileMiB, 1<<20)
	}
}
