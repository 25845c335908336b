//go:build twokernel

package twokernel

import "testing"

// clockScript gives a root shell in the child one line after the other. make gets a file that has just
// got the host's time. make starts too slowly to see each skew, so lead.py compares the clocks directly.
const clockScript = `printf '%s\n' 'X := $(file > source,text)' 'all: source; @echo built' > Makefile
cat > lead.py <<'PYTHON'
import os, time
file = os.open("stamp", os.O_WRONLY | os.O_CREAT)
leads = []
for _ in range(50):
    os.write(file, b"x")
    leads.append(time.time() - os.fstat(file).st_mtime)
print("close" if 0 <= min(leads) < 2 else min(leads))
PYTHON
mkfifo in; : > out; job -u 0 -- sh < in > out 2> err & exec 3> in
step() { echo "{ $2; } 2>&1; echo $1" >&3; await "grep -qx $1 out"; }
check='make; /usr/bin/python3 -S lead.py'

step start "$check"
step slowed 'busybox adjtimex -q -t 9900; sleep 3'
step drift "sleep 12; $check"
step set 'date -s 2020-02-02 > /dev/null; sleep 3'
step kept 'sleep 1; date +%Y; make 2>&1 | grep -o "Clock skew"'
exec 3>&-; wait $!; xargs < out`

func TestJobsUnderAWrongClock(t *testing.T) {
	const want = "built close start slowed built close drift set 2020 Clock skew kept"
	withJob(t, "child run --exec").play(t, clockScript, want)
}
