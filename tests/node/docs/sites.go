package docs

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"net/http"
	"os"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/sites"
)

// ServeExamples plays example.org and example.com. Mount a tmpfs on /opt first, because it
// writes their certificate there.
func ServeExamples(t *testing.T, internet *netlab.Namespace) {
	zone := map[string][]string{"example.org": {"203.0.113.7"}, "example.com": {"203.0.113.8"}, "proxy.example.net": {"203.0.113.9"}}
	for _, addresses := range zone {
		internet.Run(t, "ip", "addr", "add", addresses[0], "dev", "lo")
	}
	netlab.ServeDNS(t, internet, netlab.InternetAddr+":53", netlab.DNSZone(60, func(name string) []string { return zone[name] }))
	var l net.Listener
	var err error
	if internet.Do(t, func() { l, err = net.Listen("tcp4", ":80") }); err != nil {
		t.Fatal(err)
	}
	web := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}
	go func() { _ = web.Serve(l) }()
	t.Cleanup(func() { web.Close() })
	certificate := TrustedCertificate(t, "example.org", "example.com")
	sites.Serve(t, internet, 443, &tls.Config{Certificates: []tls.Certificate{certificate}})
}

// TrustedCertificate returns a certificate for the names, which curl trusts for each user.
func TrustedCertificate(t *testing.T, names ...string) tls.Certificate {
	public, key, err := ed25519.GenerateKey(nil)
	netlab.Must(t, err)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: names[0]}, DNSNames: names, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	netlab.Must(t, err)
	const path = "/opt/sites.crt"
	netlab.Must(t, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o644))
	t.Setenv("CURL_CA_BUNDLE", path)
	t.Setenv("no_proxy", "*") // a private host cannot reach the machine's proxy
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}
