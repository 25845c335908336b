package cli

import (
	"net"
	"os"
	"testing"

	"mknet/tests/lab/netlab"
)

func TestRunOpensPorts(t *testing.T) {
	r := newRunner(t)
	for _, address := range []string{"127.0.0.1:5432", "[::1]:5433", ":5434"} {
		l, err := net.Listen("tcp", address)
		netlab.Must(t, err)
		defer l.Close()
		go answerAll(l, address+"\n")
	}
	t.Run("of the host", func(t *testing.T) {
		out, messages := r.want(t, 0, "--allow", "localhost:5432,5433,5435", "--report", r.Dir+"/report.md",
			"bash", "-c", "for to in {127.0.0.1,::1}/{5432..5435}; do cat < /dev/tcp/$to; done; true")
		wantText(t, out, "127.0.0.1:5432", "[::1]:5433", "127.0.0.1:5432", "[::1]:5433")
		netlab.Contains(t, messages, "localhost:5432: 2", "no server has answered at the host's localhost:5435")
		report, err := os.ReadFile(r.Dir + "/report.md")
		netlab.Must(t, err)
		netlab.Contains(t, string(report), "localhost:5433: 2")
	})
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		for _, protocol := range []string{"tcp", "udp"} {
			_, messages := r.want(t, 1, "--allow", "localhost:5434", "bash", "-c", "exec 3<> /dev/"+protocol+"/"+f.Host+"/5434 && echo >&3 && cat <&3")
			netlab.Contains(t, messages, "Connection refused", protocol+":5434")
		}
	})
	t.Run("of the command", func(t *testing.T) {
		cmd, in, _ := r.begin(t, "busybox httpd -p 127.0.0.1:80 -h /etc && echo ready && cat", "-p", "3000:80", "-p", "0.0.0.0:3001:80")
		for _, host := range []string{"127.0.0.1", "[::1]"} {
			netlab.Contains(t, netlab.Run(t, "curl", "-sS", "--noproxy", "*", "http://"+host+":3000/nsswitch.conf"), "hosts: files dns")
		}
		netlab.MustNotConnect(t, r.Internet, netlab.HostAddr+":3000")
		netlab.Contains(t, r.Internet.Run(t, "curl", "-sS", "--noproxy", "*", "http://"+netlab.HostAddr+":3001/hosts"), "localhost")
		in.Close()
		netlab.Must(t, cmd.Wait())
		netlab.MustNotConnect(t, nil, "127.0.0.1:3000")
	})
	for port, words := range map[string]string{"5433": "choose another port", "5432": "leads to the host", "53/udp": "only TCP", "http": "write PORT"} {
		_, messages := r.want(t, 125, "--allow", "localhost:5432", "-p", port, "true")
		netlab.Contains(t, messages, words)
	}
}
