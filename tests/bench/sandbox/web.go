package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/bench/report"
)

const (
	pageBytes     = 1 << 10
	downloadBytes = 256 << 20
)

// nginxWeb checks Host too. It keeps its connections to the server, and has large buffers and no files.
const nginxWeb = `daemon off; master_process off; pid /run/nginx.pid; error_log stderr crit; events {}
http {
  access_log off; keepalive_requests 1000000;
  client_body_temp_path /run/n1; proxy_temp_path /run/n2;
  fastcgi_temp_path /run/n3; uwsgi_temp_path /run/n4; scgi_temp_path /run/n5;
  upstream site { server %[2]s:80; keepalive 16; keepalive_requests 1000000; }
  server { listen 80 default_server; return 403; }
  server {
    listen 80; server_name %[1]s;
    location / {
      proxy_pass http://site; proxy_http_version 1.1; proxy_set_header Connection ""; proxy_set_header Host $host;
      proxy_buffering off; proxy_buffer_size 256k; proxy_buffers 4 256k;
    }
  }
}`

// serveWeb answers with as many zeros as the path says, until this private host ends. It moves
// all servers to public addresses, because the lists open no private one.
func (n *node) serveWeb() error {
	arePublic.Store(true)
	listener, err := net.FileListener(os.NewFile(uintptr(n.listener), "listener"))
	if err != nil {
		return err
	}
	zeros := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var left int
		_, _ = fmt.Sscanf(r.URL.Path, "/%d", &left)
		w.Header().Set("Content-Length", fmt.Sprint(left))
		for err := error(nil); left > 0 && err == nil; left -= len(n.stream) {
			_, err = w.Write(n.stream[:min(left, len(n.stream))])
		}
	})
	go func() { _ = http.Serve(listener, zeros) }() // the client reports a failure
	return nil
}

// fetch gets some bytes several times on one connection. Call it inside Enter.
func (p *pod) fetch(times, bytes int) error {
	conn, err := net.DialTCP("tcp4", nil, &net.TCPAddr{IP: p.site[:], Port: 80})
	if err != nil {
		return err
	}
	defer conn.Close()
	in := bufio.NewReader(conn)
	for range times {
		fmt.Fprintf(conn, "GET /%d HTTP/1.1\r\nHost: %s\r\nUser-Agent: bench\r\nAccept: */*\r\n\r\n", bytes, nameOf(1))
		r, err := http.ReadResponse(in, nil)
		if err != nil {
			return err
		}
		got, err := io.CopyBuffer(struct{ io.Writer }{io.Discard}, r.Body, p.buffer)
		if got != int64(bytes) {
			return errors.Join(fmt.Errorf("%s with %d of %d bytes", r.Status, got, bytes), err)
		}
	}
	return nil
}

// requests measures the CPU time of client, server, kernel, mknetd and relay, and the elapsed time.
func (n *node) requests(p *pod, count int, s report.Sample) error {
	used := func() time.Duration {
		return clock(unix.CLOCK_PROCESS_CPUTIME_ID) + spent(n.daemon) + spent(n.resolver) + spent(p.proxy)
	}
	measure := func(name string, units, connections, times, bytes int) error {
		before := used()
		begin := time.Now()
		err := p.Enter(func() (err error) {
			for i := 0; i < connections && err == nil; i++ {
				err = p.fetch(times, bytes)
			}
			return err
		})
		s[name] = microseconds(time.Since(begin), units)
		s[name+"-cpu"] = microseconds(used()-before, units)
		return err
	}
	return errors.Join(
		measure("request", count, 1, count, pageBytes),
		measure("connection", count/4, count/4, 1, pageBytes),
		measure("download", downloadBytes>>20, 1, 1, downloadBytes),
	)
}

// http compares the check of Host with no check, and with nginx as a relay.
func (b *bench) http() error {
	variants := map[string]variant{}
	for name, pod := range map[string]string{"direct": byName, "http": byHTTP, "nginx": viaNginxWeb} {
		w, err := b.start("")
		if err != nil {
			return err
		}
		if err := w.Ask(request{Do: "web"}, &report.Sample{}); err != nil {
			return err
		}
		variants[name] = variant{w, request{Do: "http", Pod: pod, Count: b.batch}}
	}
	columns := []report.Column{
		column("request-cpu", "us"), column("connection-cpu", "us"), column("download-cpu", "us/MiB"),
		column("request", "us"), column("connection", "us"), column("download", "us/MiB"),
	}
	rounds, err := b.compare("HTTP on port 80", "direct", b.rounds, variants, columns...)
	for _, c := range columns {
		b.figures.Add(rounds, "http."+c.Measure+"/nginx", "x")
	}
	return err
}
