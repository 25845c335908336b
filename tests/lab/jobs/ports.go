package jobs

import (
	_ "embed"
	"slices"
	"strings"
)

//go:embed ports.py
var portsProgram string

// withPorts begins a script that needs ports.py.
var withPorts = "cat > ports.py <<'PYTHON'\n" + portsProgram + "PYTHON\nchmod 644 ports.py; : > out; mkfifo in\n"

// TCP returns the job that compares published ports with TCP. It leaves out the named checks of ports.py.
func TCP(without ...string) Job {
	var checks, want []string
	for _, line := range []string{
		"addresses 3", "many 300", "refused reset", "early_reply 30", "server_resets 30", "client_resets 30",
		"server_half_closes 2000 end",
	} {
		check, _, _ := strings.Cut(line, " ")
		if !slices.Contains(without, check) {
			checks = append(checks, check)
			want = append(want, line)
		}
	}
	return Job{
		Name: "published ports behave as TCP",
		Script: withPorts + `job -p 6010-6013 -- /usr/bin/python3 -S ports.py serve < in > out 2> err &
exec 3> in; await 'grep -q ready out'; /usr/bin/python3 -S ports.py ` + strings.Join(checks, " ") + `
exec 3>&-; wait $!; echo $?`,
		Want: strings.Join(want, "\n") + "\n0",
	}
}

// PausedChild changes the ports of the child "web" while it is paused and its queues are full. The file $VM/agent.pid
// must name the process to pause. The job itself uses port 6012, so its agent refuses that one too late.
var PausedChild = Job{
	Name: "ports change while the child is paused",
	Script: withPorts + `mkdir -m 755 www; echo page > www/index.html; chmod 644 www/*
for port in 5001 5002 5003; do busybox httpd -f -p 127.0.0.1:$port -h www &> /dev/null & servers+=" $!"; done
get='busybox wget -qO- http://127.0.0.1'
job -p 6010 --allow localhost:5001 -- sh < in > out 2> err & job=$!
exec 3> in; echo 'sleep 600 | /usr/bin/python3 -S ports.py serve &' >&3; await 'grep -q ready out'
mknetd policy allow web localhost:6012 2>&1 | grep -o 'itself uses port 6012'

export PAUSE="kill -STOP $(cat $VM/agent.pid)" REVOKE='mknetd policy revoke web -p 6010 > log'
/usr/bin/python3 -S ports.py revoke_when_full
for change in 'allow localhost:6012' 'allow localhost:5002' 'revoke localhost:5001' 'allow -p 6020:6021' \
	'allow -p auto' 'revoke -p auto' 'allow -p auto'; do
	mknetd policy ${change%% *} web ${change#* } &> log || cat log
done
kill -CONT $(cat $VM/agent.pid)

echo "until $get:5002; do sleep 0.1; done; $get:5001 || echo closed" >&3; await '[ $(wc -l < out) = 3 ]'
mknetd policy allow web localhost:5003 &> log || cat log
echo "until $get:5003; do sleep 0.1; done; busybox httpd -p 6021 -h www; busybox httpd -f -p 6022 -h www &" >&3
await "$get:6022"; $get:6020
echo 'kill $!' >&3; await '! ss -Htln sport = :6022 | grep -q .'
exec 3>&-; wait $job; echo $?; kill $servers; cat out`,
	Want: "itself uses port 6012\nrevoke_when_full 60\npage\npage\n0\nready\npage\nclosed\npage",
}
