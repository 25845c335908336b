package sandbox

import "golang.org/x/sys/unix"

// Surroundings are the properties of the caller's process that sudo and PAM reset.
type Surroundings struct {
	Limits      map[int]unix.Rlimit // by resource
	Nice        int
	Personality uintptr // as setarch(8) sets it
}

// restore gives them to this thread and its children, as far as root may: in many containers it
// can raise neither a hard limit nor its priority.
func (s *Surroundings) restore() {
	for resource, limit := range s.Limits {
		if err := unix.Setrlimit(resource, &limit); err == nil {
			continue
		}
		var allowed unix.Rlimit
		if err := unix.Getrlimit(resource, &allowed); err == nil {
			allowed.Cur = min(limit.Cur, allowed.Max)
			_ = unix.Setrlimit(resource, &allowed)
		}
	}
	_ = unix.Setpriority(unix.PRIO_PROCESS, 0, s.Nice)
	unix.RawSyscallNoError(unix.SYS_PERSONALITY, s.Personality, 0, 0)
}
