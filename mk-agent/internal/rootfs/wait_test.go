package rootfs

import (
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestRootDeviceMayComeLate(t *testing.T) {
	for patience, found := range map[time.Duration]bool{time.Second: false, 3 * time.Second: true, 0: true} {
		r := &Root{Source: t.TempDir() + "/vda", Patience: patience}
		synctest.Test(t, func(t *testing.T) {
			done := make(chan error, 1)
			go func() { done <- r.waitForDevice(t.Context(), slog.New(slog.DiscardHandler)) }()
			time.Sleep(2 * time.Second)
			if err := os.WriteFile(r.Source, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			if err := <-done; (err == nil) != found {
				t.Errorf("a device after 2s, with the limit %s: got %v", patience, err)
			}
		})
	}
}
