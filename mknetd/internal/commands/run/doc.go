// Package run has the commands `mknetd run`, `child run`, `child check` and `child initrd`. They are clients of
// the daemon's API.
//
// A job is one `mknetd run` or `mknetd child run`. Its workload is the user's command or a child kernel. Files
// named run*.go serve only the first, child*.go only the second, and all others both (type job, in job.go).
//
// `mknetd run --child` is a `child run` with prepared settings (run_child.go). `child check` uses only the
// launchers of `child run`, and leaves its steps to package child/check.
//
// runJob.execute and childJob.execute go through these stages, from the second on:
//
//	stage                                  both            run             child run
//	1. Check the flags, and start the      flags.go        run.go          child_run.go
//	   process of root that owns the job.                  run_sudo.go     child/front.go
//	2. Sum up lists and files to a policy. policy.go       run_strict.go
//	3. Wait for mknetd and its resolver,   daemon.go
//	   and choose DNS servers.             dns.go          run_files.go
//	4. Make a network namespace.                           sandbox/        child/namespace.go
//	5. Create the endpoint, and relay      endpoint.go     run_job.go      child_job.go
//	   the ports of localhost.             ports.go
//	6. Run the workload to its end.                        sandbox/        child/
//	                                                       run_denials.go
//	7. Report denials, and learn.          outcome.go
//	                                       learn.go
//	8. Delete the endpoint.                endpoint.go
//
// The endpoint has its policy before the workload starts. The namespace has no name, so it ends with a killed job,
// and mknetd then deletes the endpoint by itself.
//
// Root's process opens the user's lists and report only through an opener (files.go), which chooses whose rights
// apply.
//
// The sibling packages sandbox and child run the workload. They know no flags, and neither do those below:
//
//	caller      the user's process in front of sudo; other commands of mknetd use it too
//	jobports    the relay of a job's ports of localhost
//	report      the texts about a job's denials
//	listfile    the file of --learn-into
package run
