package netlab

import "testing"

// Addresses of the internet that Uplink makes (RFC 5737 TEST-NET-2).
const (
	HostAddr     = "198.51.100.10" // the private host's address on up0
	InternetAddr = "198.51.100.1"  // the internet's end, the host's default gateway
	UplinkName   = "up0"           // the host's egress
)

// Uplink gives the private host an egress up0 (198.51.100.10/24, the given MTU in bytes)
// with a default route. The gateway 198.51.100.1 is in a namespace that plays the internet.
// Everything is removed after the test.
func Uplink(t testing.TB, mtuBytes int) *Namespace {
	t.Helper()
	internet := New(t)
	if err := addUplink(internet, mtuBytes); err != nil {
		t.Fatalf("add the uplink: %v", err)
	}
	return internet
}

// AddUplink is like Uplink, for a program that is no test. The egress stays. The internet
// is the namespace "internet".
func AddUplink() error {
	if err := MakeNamespace("internet"); err != nil {
		return err
	}
	return addUplink(&Namespace{Name: "internet"}, 1500)
}

func addUplink(internet *Namespace, mtuBytes int) error {
	// Like a real uplink, it has its addresses before mknetd starts.
	egress := End{Link: UplinkName, Addr: HostAddr + "/24", MTUBytes: mtuBytes, Settled: true}
	err := addVeth(egress, End{NS: internet, Link: "inet0", Addr: InternetAddr + "/24", MTUBytes: mtuBytes})
	if err != nil {
		return err
	}
	return Route{To: "0.0.0.0/0", Via: InternetAddr, Link: UplinkName}.replace()
}
