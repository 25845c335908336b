package allowlist

import (
	"cmp"
	"errors"
	"net"
	"net/netip"
	"net/url"
	"strings"

	"mknet/internal/text/lazyre"
)

// schemes have a port, and a protocol unless the port implies it.
var schemes = map[string]struct{ port, protocol string }{
	"https": {"443", "tls"}, "wss": {"443", "tls"}, "tls": {"443", "tls"}, "http": {port: "80"}, "ws": {port: "80"},
	"ssh": {port: "22"}, "sftp": {port: "22"}, "git": {port: "9418"}, "udp": {protocol: "udp"}, "tcp": {protocol: "tcp"},
	"postgres": {port: "5432"}, "postgresql": {port: "5432"}, "mysql": {port: "3306"}, "redis": {port: "6379"}, "mongodb": {port: "27017"},
}

var (
	// gitRemote matches git@example.org:team/project.git.
	gitRemote = lazyre.New(`^([\w.-]+@[^:/@]+):(.*\D.*)$`)
	secrets   = lazyre.New(`(://|^)[^/]*@|(://).*@|\?.*`)
)

// withoutSecrets removes the parts of a URL that must not appear in a log.
func withoutSecrets(word string) string { return secrets().ReplaceAllString(word, "$1$2") }

// fromURL turns a URL into an entry. It returns other words unchanged.
func fromURL(word string) (entry, warning string, _ error) {
	word = gitRemote().ReplaceAllString(word, "ssh://$1/$2")
	if !strings.Contains(word, "://") {
		if strings.HasPrefix(word, "@") {
			return "", "", errors.New("mknet has no named sets of sites: " +
				"list the names, or let the mode learn find them")
		}
		if strings.Contains(word, "@") {
			return "", "", errors.New("a user's name needs a URL, such as ssh://git@example.org")
		}
		return word, "", nil
	}
	u, err := url.Parse(word)
	if err != nil || u.Hostname() == "" {
		return "", "", errors.New("is no valid URL")
	}
	scheme := schemes[u.Scheme[strings.LastIndex(u.Scheme, "+")+1:]] // git+ssh, sparse+https
	port := cmp.Or(u.Port(), scheme.port)
	if port == "" {
		return "", "", errors.New("this kind of URL needs a port")
	}
	if _, err := netip.ParseAddr(u.Hostname()); err == nil && scheme.protocol == "tls" { // its hello has no name
		scheme.protocol = ""
	}
	site := net.JoinHostPort(u.Hostname(), port)
	if strings.Trim(u.Path, "/") != "" || u.RawQuery != "" {
		warning = "a rule cannot name a path, so all of " + site + " is allowed"
	}
	return site + "/" + scheme.protocol, warning, nil
}
