package compat

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"time"

	"mknet/spec/api"
	"mknet/spec/client"
)

// WriteBundle writes doctor's report and the state of the node into a new .tar.gz. Its
// errors.txt says why a part is missing. It has no configuration files, because they may
// hold secrets.
func WriteBundle(ctx context.Context, path string, c *client.Client, report []byte) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("bundle: %w", err)
	}
	zipped := gzip.NewWriter(f)
	archive := tar.NewWriter(zipped)
	var missing []byte
	part := func(name string) func([]byte, error) {
		return func(data []byte, err error) {
			if err != nil {
				missing = fmt.Appendf(missing, "%s: %v\n", name, err)
				return
			}
			// The archive keeps its first error for Close.
			_ = archive.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(data)), ModTime: time.Now().Truncate(time.Second)})
			_, _ = archive.Write(data)
		}
	}
	run := func(name string, args ...string) ([]byte, error) {
		ctx, cancel := context.WithTimeout(ctx, client.DefaultTimeout)
		defer cancel()
		return exec.CommandContext(ctx, name, args...).Output()
	}
	part("report.txt")(report, nil)
	part("endpoints.json")(asJSON(c.Endpoints(ctx, api.Filter{})))
	part("inventory.json")(asJSON(c.Inventory(ctx)))
	part("events.json")(asJSON(c.Events(ctx, api.EventsAfter{})))
	part("in-force.json")(asJSON(c.Config(ctx)))
	part("metrics.txt")(c.Metrics(ctx))
	for _, object := range []string{"link", "addr", "rule", "neigh"} {
		part("host/ip-" + object + ".txt")(run("ip", "-d", object))
	}
	part("host/ip-route.txt")(run("ip", "route", "show", "table", "all"))
	part("host/iptables.txt")(run("iptables-save", "-c"))
	part("host/uname.txt")(run("uname", "-a"))
	part("errors.txt")(missing, nil)
	return errors.Join(archive.Close(), zipped.Close(), f.Close())
}

func asJSON(v any, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	return json.MarshalIndent(v, "", "  ")
}
