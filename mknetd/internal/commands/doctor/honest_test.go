package doctor

import (
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func TestCheckThatSawNothingSaysSo(t *testing.T) {
	for _, check := range []string{"objects", "health", "children", "denials", "neighbours", "names"} {
		l := healthy(t)
		l.Config.Socket = l.dir + "/none"
		if found, err := l.Run(t.Context(), check); err != nil || len(found) != 1 || found[0].Check != "daemon" {
			t.Errorf("check %s without mknetd: %+v, %v", check, found, err)
		}
	}
}

func TestSlowShimDoesNotHang(t *testing.T) {
	l := healthy(t)
	ep := l.child(&l.process)
	l.eps = []endpoint.Endpoint{ep}
	listener, err := net.Listen("unix", filepath.Join(l.dir, ep.Generation.String()+".sock"))
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		if conn, err := listener.Accept(); err == nil {
			time.Sleep(1200 * time.Millisecond)
			fmt.Fprint(conn, `{"state":"connected"}`)
			conn.Close()
		}
	}()
	if found, err := l.Run(t.Context(), "children"); err != nil || len(found) > 0 {
		t.Errorf("found %+v, %v", found, err)
	}
}

func TestNoRepairIsPromisedWithoutAudit(t *testing.T) {
	l := healthy(t)
	l.Config.AuditInterval = 0
	l.differ = []api.Difference{{Fault: endpoint.Fault{Kind: "route", Problem: "missing"}}}
	if found, err := l.Run(t.Context(), "objects"); err != nil || len(found) != 1 || !strings.Contains(found[0].Do, "only if you restart it") {
		t.Errorf("found %+v, %v", found, err)
	}
}
