package check

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"

	"github.com/containernetworking/cni/pkg/invoke"
	cni "github.com/containernetworking/cni/pkg/types/100"

	"mknet/internal/child"
	"mknet/internal/wakeup"
	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

const (
	network = "mknet-check"
	ifName  = "eth0"
	// cniTimeout is above mk-cni's own limits. A signal does not end a call, so that no half ADD is left.
	cniTimeout = 2 * time.Minute
)

type object = map[string]any

// attachment is a namespace that the check attaches through mk-cni, as a runtime does.
type attachment struct {
	plugin   string // path of mk-cni
	config   object
	client   *client.Client
	messages io.Writer

	name     string
	ns       *child.Namespace
	endpoint endpoint.Endpoint // as the ADD has made it
	deleted  bool
}

// newAttachment makes an empty namespace. The cleanup deletes it.
func (c *checker) newAttachment(name string, link child.Link, podAccess endpoint.Access) (*attachment, error) {
	ns, err := child.NewNamespace()
	if err != nil {
		return nil, err
	}
	// The policy allows one port in the whole pool, so that only the host's own guards stand between siblings.
	pools := []object{{"cidr": c.daemon.ChildPool}}
	if c.daemon.ChildPool6.IsValid() {
		pools = append(pools, object{"cidr": c.daemon.ChildPool6})
	}
	a := &attachment{
		plugin: c.CNI,
		config: object{
			"cniVersion": "1.0.0",
			"name":       network,
			"type":       "mk-cni",
			"mode":       link.Mode,
			"socket":     c.Socket,
			"podAccess":  podAccess,
			"policy": object{
				"ingress": []object{{"protocol": "all"}},
				"egress":  []object{{"protocol": "udp", "ports": []object{{"port": allowedPort}}, "to": pools}},
			},
		},
		client:   c.Client,
		messages: c.log,
		name:     name,
		ns:       ns,
	}
	if link.Device != "" {
		a.config["device"] = link.Device
	}
	c.attachments = append(c.attachments, a)
	c.inventory.noteEmpty(a)
	return a, nil
}

// call runs mk-cni. Do not call it while a child runs, because that child's Reaper would take the exit status.
func (a *attachment) call(ctx context.Context, verb, netns string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cniTimeout)
	defer cancel()
	config, err := json.Marshal(a.config)
	if err != nil {
		return nil, err
	}
	args := invoke.Args{
		Command:     verb,
		ContainerID: a.name,
		NetNS:       netns,
		IfName:      ifName,
		Path:        filepath.Dir(a.plugin),
	}
	runner := invoke.RawExec{Stderr: a.messages}
	output, err := runner.ExecPlugin(ctx, a.plugin, config, args.AsEnv())
	if err != nil {
		return nil, fmt.Errorf("mk-cni %s: %w", verb, err)
	}
	return output, nil
}

// records returns mknetd's endpoints for this attachment.
func (a *attachment) records(ctx context.Context) ([]endpoint.Endpoint, error) {
	ctx, cancel := context.WithTimeout(ctx, cniTimeout)
	defer cancel()
	return a.client.Endpoints(ctx, api.Filter{Network: network, ContainerID: a.name})
}

// add calls ADD, and compares its result with mknetd's record.
func (a *attachment) add(ctx context.Context) error {
	output, err := a.call(ctx, "ADD", a.ns.String())
	if err != nil {
		return err
	}
	var result cni.Result
	if err := json.Unmarshal(output, &result); err != nil {
		return fmt.Errorf("read the result of ADD: %w", err)
	}
	a.config["prevResult"] = json.RawMessage(output)
	records, err := a.records(ctx)
	if err != nil {
		return err
	}
	if len(records) != 1 || records[0].State != endpoint.Ready {
		return fmt.Errorf("ADD has succeeded, but mknetd has no READY endpoint for %s", a.name)
	}
	a.endpoint = records[0]
	for _, address := range a.endpoint.Addresses() {
		isIt := func(ip *cni.IPConfig) bool { return ip.Address.IP.Equal(address.AsSlice()) }
		if !slices.ContainsFunc(result.IPs, isIt) {
			return fmt.Errorf("the result of ADD lacks the endpoint's address %s", address)
		}
	}
	if _, err := a.ns.Netlink().LinkByName(ifName); err != nil {
		return fmt.Errorf("ADD has succeeded, but the namespace has no %s: %w", ifName, err)
	}
	return nil
}

func (a *attachment) check(ctx context.Context) error {
	_, err := a.call(ctx, "CHECK", a.ns.String())
	return err
}

// awaitDeletion returns when the endpoint is gone. On a slow host, mk-cni succeeds while mknetd is still at work.
func (a *attachment) awaitDeletion(ctx context.Context) error {
	for {
		records, err := a.records(ctx)
		if err != nil || len(records) == 0 {
			return err
		}
		if records[0].State != endpoint.Deleting || !wakeup.Sleep(ctx, 50*time.Millisecond) {
			return fmt.Errorf("DEL has succeeded, but the endpoint %s is still %s", a.name, records[0].Status())
		}
	}
}

// delete calls DEL, and repeats it as a runtime that has lost the namespace.
func (a *attachment) delete(ctx context.Context) error {
	if _, err := a.call(ctx, "DEL", a.ns.String()); err != nil {
		return err
	}
	if err := a.awaitDeletion(ctx); err != nil {
		return err
	}
	a.deleted = true
	if _, err := a.call(ctx, "DEL", ""); err != nil {
		return fmt.Errorf("the repeated DEL has failed: %w", err)
	}
	if a.check(ctx) == nil {
		return errors.New("CHECK still succeeds after DEL")
	}
	return nil
}

// close deletes the endpoint and the namespace. If DEL fails, mknetd removes the endpoint once the namespace is gone.
func (a *attachment) close(ctx context.Context) (err error) {
	if !a.deleted {
		_, err = a.call(ctx, "DEL", a.ns.String())
	}
	return errors.Join(err, a.ns.Close())
}
