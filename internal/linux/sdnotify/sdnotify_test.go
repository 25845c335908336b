package sdnotify

import (
	"crypto/rand"
	"net"
	"testing"
	"time"
)

func TestSendReachesBothKindsOfAddress(t *testing.T) {
	for _, address := range []string{t.TempDir() + "/s", "@mknet-test-" + rand.Text()} {
		systemd, err := net.ListenPacket("unixgram", address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { systemd.Close() })
		t.Setenv("NOTIFY_SOCKET", address)
		if err := Send("READY=1"); err != nil {
			t.Fatal(err)
		}
		if err := systemd.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		buf := make([]byte, 64)
		n, _, err := systemd.ReadFrom(buf)
		if err != nil || string(buf[:n]) != "READY=1" {
			t.Errorf("%s got %q, %v", address, buf[:n], err)
		}
	}
}

func TestSendWithoutSystemd(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "")
	if err := Send("READY=1"); err != nil {
		t.Errorf("without the variable: %v", err)
	}
	t.Setenv("NOTIFY_SOCKET", t.TempDir()+"/missing")
	if err := Send("READY=1"); err == nil {
		t.Error("a missing socket gave no error")
	}
}
