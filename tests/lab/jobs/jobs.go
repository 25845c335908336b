// Package jobs has one table of jobs, which must give equal results on the host and in a child kernel.
//
// Each script runs in bash, in an empty directory that all users may write to. The command `job [FLAG]... -- COMMAND`
// runs COMMAND there as the user 65534, with the variable ODD. Its flags are those of `mknetd run`.
package jobs

import (
	_ "embed"
	"fmt"
	"slices"
)

// Job is a row of the table.
type Job struct {
	Name, Script, Want string

	Short bool // `make vm` runs it on a real kernel
	Sites bool // it needs example.org on ports 80 and 443, with /r.git, /debian and its authority in ca.pem
	Slow  bool // its reader pauses for longer than each time limit of the agent
}

// Prelude comes before each script. await gives up only with the test. without_note drops the first lines of
// stderr if they say that the child is emulated, or cannot map shared files.
const Prelude = `export ODD=$'a b\n\xff'; umask 027
await() { until eval "$1"; do sleep 0.1; done 2> /dev/null; }
without_note() { LC_ALL=C sed -E '1,2{/^mknetd: (note: the child is emulated|warning: with this virtiofsd)/d}'; }
`

// ExecWords is a bash function for a script `job`. It sets flags, and command to the value for --exec.
const ExecWords = `flags=() command=
while [ "$1" != -- ]; do flags+=("$1"); shift; done
shift
for word; do command+=" '${word//\'/\'\\\'\'}'"; done
`

//go:embed terminal.py
var terminal string

// Table has the jobs. bytes is the size of the large streams.
func Table(bytes int) []Job {
	return slices.Concat(streams(bytes), ends, surroundings, []Job{TCP()})
}

func streams(bytes int) []Job {
	return []Job{
		{
			Name:  "filter",
			Short: true,
			Script: `seq 1000 | job -- sh -c 'wc -l; echo error >&2; printf "a\r\nb"; exit 7' > out 2> err
echo $?; od -An -c out; grep -v '^mknetd: ' err`,
			Want: "7\n   1   0   0   0  \\n   a  \\r  \\n   b\nerror",
		},
		{
			Name:   "joined outputs keep their order",
			Script: `job -- sh -c 'for i in $(seq 200); do echo $i; echo $i >&2; done' 2>&1 | uniq -c | grep -c ' 2 '`,
			Want:   "200",
		},
		{
			Name: "random bytes each way",
			Script: fmt.Sprintf(`head -c %d /dev/urandom > in
{ cat in | job -- tee /dev/stderr 2>&3 | cmp - in && touch equal; } 3>&1 | without_note | cmp - in && ls equal`, bytes),
			Want: "equal",
		},
		{
			Name: "a paused reader stops only its stream",
			Script: `mkfifo in; : > err
job -- sh -c 'head -c 8000000 /dev/zero & echo asks >&2; read word; echo "got $word" >&2; wait' < in 2> err |
	{ exec 3> in; await 'grep -q asks err'; sleep 1; echo it >&3; await 'grep -q got err'; wc -c; }
without_note < err`,
			Want: "8000000\nasks\ngot it",
		},
		{
			Name: "the status follows the last byte",
			Slow: true,
			Script: `job -- sh -c 'seq 100001 108400; echo result; touch ended' |
	{ await '[ -e ended ]'; sleep 15; sed -n '1p;$p;$='; }; echo ${PIPESTATUS[0]}`,
			Want: "100001\nresult\n8401\n0",
		},
		{
			Name:   "closed pipes",
			Script: `yes | job -- sh -c 'read line; exec yes $line' 2> /dev/null | head -n 1; echo ${PIPESTATUS[*]}`,
			Want:   "y\n141 141 0",
		},
		{
			Name:   "a leftover process holds no stream open",
			Script: `job -- sh -c 'sleep 10000 & echo done' | cat`,
			Want:   "done",
		},
	}
}

var ends = []Job{
	{
		Name: "commands that cannot start",
		Script: `job -- no-such-command 2> err; echo $?; grep -c no-such-command err
echo : > script; job -- ./script 2> /dev/null; echo $?`,
		Want: "127\n1\n126",
	},
	{
		Name:   "killed",
		Script: `job -- sh -c 'kill -KILL $$' 2> /dev/null; echo $?`,
		Want:   "137",
	},
	{
		Name:  "signals",
		Short: true,
		// The last signal goes to the whole process group, as that of a CI runner does.
		Script: `set -m; : > out
job -- sh -c 'trap "echo usr1" USR1; trap "echo term; exit 5" TERM; echo ready; while :; do sleep 0.2 & wait; done' > out 2> err &
set +m; await 'grep -q ready out'; kill -USR1 $!; await 'grep -q usr1 out'; kill -TERM -- -$!; wait $!; echo $?; cat out`,
		Want: "5\nready\nusr1\nterm",
	},
	{
		Name: "a signal without a handler",
		Script: `: > out; job -- sh -c 'echo ready; exec sleep 10000' > out 2> err &
await 'grep -q ready out'; kill $!; wait $!; echo $?`,
		Want: "143",
	},
}

var surroundings = []Job{
	{
		Name:   "a shell in a terminal",
		Short:  true,
		Script: "cat > terminal.py <<'PYTHON'\n" + terminal + "PYTHON\n/usr/bin/python3 terminal.py",
		Want:   "is a terminal\nsize 31 101\nresized 40 120\ninterrupted 130\nstatus 3\nrestored True",
	},
	{
		Name: "keys that are typed before the start",
		Script: `/usr/bin/python3 -c 'import os, pty
master, slave = pty.openpty()
os.write(master, b"a\rb\x04\x04")
if os.fork() == 0:
    os.login_tty(slave)
    os.execvp("job", ["job", "--", "sh", "-c", "od -An -c > got"])
print(os.waitstatus_to_exitcode(os.wait()[1]))'; cat got`,
		Want: "0\n   a  \\n   b",
	},
	{
		Name: "a prompt after the job has redirected its streams",
		Script: `echo 'exec < /dev/null > log 2>&1; sleep 0.5; echo name? > /dev/tty; head -n 1 /dev/tty' > ask; chmod 644 ask
{ await 'grep -q name out'; echo me; await '[ -e ended ]'; } |
	{ script -qec 'job -- sh ask' /dev/null > out; echo $?; touch ended; }; cat log`,
		Want: "0\nme",
	},
	{
		Name: "words, variables, user, directory and time",
		Script: `job -- sh -c 'printf "%s|" "$@" "$ODD" $(id -u) "$PWD" > /dev/stdout; date +%s > time' - '' "it's" $'\xfe $x' |
	cmp - <(printf "%s|" '' "it's" $'\xfe $x' "$ODD" 65534 "$PWD") && echo equal
echo $(( $(date +%s) - $(cat time) < 600 && $(cat time) <= $(date +%s) + 1 ))`, // a child's clock is slightly ahead
		Want: "equal\n1",
	},
	{
		Name: "a file handed back",
		Script: `echo from the host > given; chmod 644 given
job -- sh -c 'mkdir results; tr a-z A-Z < given > results/file; tar c results' | tar xO; cat results/file; stat -c %u results`,
		Want: "FROM THE HOST\nFROM THE HOST\n65534",
	},
	{
		Name:  "git",
		Sites: true,
		Script: `job --allow example.org -- env GIT_SSL_CAINFO="$PWD/ca.pem" git clone -q https://example.org/r.git
echo $?; cat r/file`,
		Want: "0\nin the repository",
	},
	{
		Name:  "apt, curl and git on port 80",
		Short: true,
		Sites: true,
		Script: `mkdir -p apt/{lists,parts}; echo 'deb [trusted=yes] http://example.org/debian ./' > apt/sources.list
chmod -R a+rwX apt
job --allow example.org:80 -- sh -ec '
	get="apt-get -qq -o Dir::Etc=$PWD/apt -o Dir::Etc::SourceParts=parts -o Dir::State=$PWD/apt"
	get="$get -o Dir::State::status=/dev/null -o Dir::Cache=$PWD/apt"
	$get update; $get download greeting; dpkg-deb --field greeting_*.deb Package
	git clone -q http://example.org/r.git; cat r/file
	curl -sS example.org; curl -sS -H "Host: example.com" example.org' 2> err
echo $?; grep -e --allow err || cat err`,
		Want: "greeting\nin the repository\nthe page of the site\n" +
			"mknet: the policy does not allow example.com at this address\n0\n  --allow example.com:80",
	},
	{
		Name:  "Python with TLS",
		Sites: true,
		Script: `job --allow example.org --report report.json -- /usr/bin/python3 -c '
import os, ssl, urllib.request
context = ssl.create_default_context(cafile="ca.pem")
print(urllib.request.urlopen("https://example.org", context=context).read().decode(), end="")
try:
    urllib.request.urlopen("https://example.com", context=context)
except OSError:
    print("example.com" in open(os.environ["MKNET_DENIALS"]).read())' 2> err
grep -e --allow err; /usr/bin/python3 -c 'import json; print(json.load(open("report.json"))["allow"])'`,
		Want: "the page of the site\nTrue\n  --allow example.com\n['example.com']",
	},
	{
		Name: "ports of localhost",
		Script: `mkdir -m 755 www; echo page > www/index.html; chmod 644 www/*; : > out; mkfifo in
busybox httpd -f -p 127.0.0.1:5001 -h www & one=$!; busybox httpd -f -p 127.0.0.1:5002 -h www & two=$!
get() { busybox wget -qO- http://127.0.0.1:$1 2> /dev/null; }; await 'get 5001 && get 5002' > /dev/null
job --allow localhost:5001 -p 6000:3000 -p auto -- sh -c 'busybox httpd -p 127.0.0.1:3000 -h www; busybox httpd -p 127.0.0.1:3001 -h www
	while read port; do busybox wget -qO- http://127.0.0.1:$port 2> /dev/null || echo refused; done' < in > out 2> err &
job=$!; exec 3> in; ask() { echo $1 >&3; await "[ \$(wc -l < out) = $2 ]"; }
ask 5001 1; ask 5002 2; get 6000; await 'get 3001'
name=$(mknetd endpoints -o json | /usr/bin/python3 -c 'import json, sys; print(json.load(sys.stdin)["endpoints"][0]["generation"])')
mknetd policy allow $name localhost:5002 &> /dev/null; ask 5002 3
mknetd policy revoke $name localhost:5001 &> /dev/null; ask 5001 4
exec 3>&-; wait $job; echo $?; kill $one $two; cat out`,
		Want: "page\npage\n0\npage\nrefused\npage\nrefused",
	},
	{
		Name: "the last reply of a published port",
		Script: `head -c 3M /dev/urandom > reply; chmod 644 reply
job -p 6001 -- socat -u FILE:reply TCP-LISTEN:6001,bind=127.0.0.1 2> err & job=$!
await 'socat -u TCP:127.0.0.1:6001 - > got; [ -s got ]'; wait $job; echo $?; cmp got reply && echo equal`,
		Want: "0\nequal",
	},
	{
		Name: "a closed port of localhost gets a hint",
		Script: `busybox httpd -f -p 127.0.0.1:5003 & server=$!; await 'grep -q ":138B 0*:0000 0A" /proc/net/tcp'
job -- busybox wget -q http://127.0.0.1:5003 2>&1 | grep -o -e '--allow localhost:.*'; kill $server`,
		Want: "--allow localhost:5003",
	},
}
