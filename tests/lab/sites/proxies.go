package sites

import (
	"fmt"
	"os/exec"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

// HostProxyPort is the port of StartHostProxy.
const HostProxyPort = 3128

const squidSettings = `printf '%s\n' 'pid_filename none' 'cache_log /dev/null' 'cache deny all' 'access_log none' \
	'visible_hostname proxy' 'pinger_enable off' 'max_filedescriptors 1024' 'cache_mem 0' >$0/conf; `

// NTLMSquid is a script for a squid on port 3129 that takes any login by NTLM. $0 is its directory.
const NTLMSquid = squidSettings + `printf '%s\n' 'http_port 3129' 'auth_param ntlm children 4' \
	'auth_param ntlm program /usr/lib/squid/ntlm_fake_auth' 'acl known proxy_auth REQUIRED' \
	'http_access allow known' >>$0/conf; exec squid -N -n ntlm$$ -f $0/conf`

// HostProxies are scripts for real proxies that listen on all addresses, and need no password. cntlm has only IPv4.
var HostProxies = map[string]string{
	"squid": squidSettings + `printf '%s\n' 'http_port 3128' 'http_access allow all' >>$0/conf
		exec squid -N -n host$$ -f $0/conf`,
	"tinyproxy": `echo 'Port 3128' >$0/conf; exec tinyproxy -d -c $0/conf`,
	"cntlm": `printf '%s\n' 'Username dev' 'Domain CORP' 'Password secret' 'Auth NTLM' 'Proxy 127.0.0.1:3129' \
		'Gateway yes' 'Listen 0.0.0.0:3128' 'NoProxy *.direct.test' >$0/conf; exec cntlm -f -c $0/conf`,
}

// StartHostProxy runs one of HostProxies on the private host until the test ends. cntlm gets NTLMSquid as its parent.
func StartHostProxy(t *testing.T, name string) *process.Process {
	t.Helper()
	suite.Needs(t, name, "squid")
	if name == "cntlm" {
		startOnHost(t, NTLMSquid, HostProxyPort+1)
	}
	return startOnHost(t, HostProxies[name], HostProxyPort)
}

func startOnHost(t *testing.T, script string, port int) *process.Process {
	dir := t.TempDir()
	server, err := process.StartReady(dir+"/log", exec.Command("sh", "-ec", script, dir), func() error {
		_, err := netlab.Try("sh", "-c", fmt.Sprintf("ss -Hltn sport = %d | grep -q .", port))
		return err
	})
	netlab.Must(t, err)
	t.Cleanup(server.Kill)
	return server
}
