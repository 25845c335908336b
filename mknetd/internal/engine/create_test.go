package engine

import (
	"context"
	"log/slog"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/kernel"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// resolvedFields are the fields of a request that the record does not get as they are.
var resolvedFields = []string{
	"NetnsPath", "Address", "Address6", "Policy", "BasePolicy", "List", "Published",
	"Device", "MAC", "Pool", "Lease", "IPAM", "IPAM6",
}

func TestEachFieldOfARequestReachesTheRecord(t *testing.T) {
	for field := range reflect.TypeFor[api.CreateRequest]().Fields() {
		if slices.Contains(resolvedFields, field.Name) {
			continue
		}
		var req api.CreateRequest
		sent := reflect.ValueOf(&req).Elem().FieldByIndex(field.Index)
		setNonZero(sent)
		recorded := reflect.ValueOf(copyRequest(req)).FieldByName(field.Name)
		switch {
		case sent.IsZero():
			t.Errorf("%s: teach setNonZero in this file the type %s", field.Name, field.Type)
		case !recorded.IsValid():
			t.Errorf("%s: add this field of the request to Endpoint in spec/endpoint/endpoint.go", field.Name)
		case !reflect.DeepEqual(recorded.Interface(), sent.Interface()):
			t.Errorf("%s: copy it in copyRequest of mknetd/internal/engine/record.go, or list it in resolvedFields", field.Name)
		}
	}
}

func setNonZero(v reflect.Value) {
	switch {
	case !v.CanSet():
	case v.Type() == reflect.TypeFor[netip.Addr]():
		v.Set(reflect.ValueOf(netip.MustParseAddr("192.0.2.1")))
	case v.Type() == reflect.TypeFor[netip.Prefix]():
		v.Set(reflect.ValueOf(netip.MustParsePrefix("192.0.2.0/24")))
	case v.CanInt():
		v.SetInt(1)
	case v.CanUint():
		v.SetUint(1)
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.Kind() == reflect.String:
		v.SetString("x")
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
	case v.Kind() == reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
	case v.Kind() == reflect.Array:
		setNonZero(v.Index(0))
	case v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			setNonZero(field)
		}
	}
}

func TestPanicRollsAnAddBack(t *testing.T) {
	e := kernelEngine(t, func(_, _ string) {})
	child := netlab.New(t)
	ns, err := netns.Open(child.Path())
	if err != nil {
		t.Fatal(err)
	}
	defer ns.Close()
	req := api.CreateRequest{
		Attachment: endpoint.Attachment{Network: "mknet", ContainerID: "c1", IfName: "eth0"},
		Address:    endpoint.DefaultPools.At(0).Child, // so each case needs the address of the one before it
	}
	state := func() string {
		return child.Run(t, "ip", "-br", "link") + child.Run(t, "ip", "rule") + netlab.Run(t, "iptables", "-S")
	}
	before := state()
	defect := func(context.Context) error { panic("boom") }
	for name, spoil := range map[string]func([]kernel.Object){
		"the plan":      func([]kernel.Object) { panic("boom") },
		"the last step": func(all []kernel.Object) { all[len(all)-1].Create = defect },
		"the rules, which have their own goroutine": func(all []kernel.Object) {
			rules := slices.IndexFunc(all, func(o kernel.Object) bool { return o.Kind == kindRules })
			all[rules].Create = defect
		},
		"a step inside the namespace": func(all []kernel.Object) {
			all[len(all)-1].Create = func(context.Context) error { return ns.Do(func() error { panic("boom") }) }
		},
	} {
		objects := func(ep endpoint.Endpoint, ns *netns.Namespace) []kernel.Object {
			all := e.objects(ep, ns)
			spoil(all)
			return all
		}
		_, err := e.createIn(t.Context(), req, ns, endpoint.NewGeneration(), endpoint.Process{}, objects)
		if err == nil || !strings.HasSuffix(err.Error(), "boom") {
			t.Errorf("a panic in %s: the ADD returns %v", name, err)
		}
		if after := state(); after != before {
			t.Errorf("a panic in %s leaves\n%s\nwant\n%s", name, after, before)
		}
		if left := e.store.List(); len(left) != 0 {
			t.Errorf("a panic in %s leaves the records %v", name, left)
		}
	}
}

// The caller goes during the last step, after which no step asks for it.
func TestAddOfACallerThatIsGoneIsUndone(t *testing.T) {
	e := kernelEngine(t, func(_, _ string) {})
	child := netlab.New(t)
	ns, err := netns.Open(child.Path())
	if err != nil {
		t.Fatal(err)
	}
	defer ns.Close()
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	objects := func(ep endpoint.Endpoint, ns *netns.Namespace) []kernel.Object {
		all := e.objects(ep, ns)
		last := all[len(all)-1]
		all[len(all)-1].Create = func(ctx context.Context) error {
			defer leave()
			return last.Make(ctx)
		}
		return all
	}
	before := child.Run(t, "ip", "-br", "link")
	req := api.CreateRequest{Attachment: endpoint.Attachment{Network: "mknet", ContainerID: "c1", IfName: "eth0"}}
	_, err = e.createIn(ctx, req, ns, endpoint.NewGeneration(), endpoint.Process{}, objects)
	if err == nil || !strings.Contains(err.Error(), "its caller is gone") {
		t.Errorf("the ADD returns %v", err)
	}
	if after := child.Run(t, "ip", "-br", "link"); after != before || len(e.store.List()) != 0 {
		t.Errorf("it leaves the records %v and the links\n%s", e.store.List(), after)
	}
}

func TestPanicDoesNotStopARemoval(t *testing.T) {
	e := &Engine{log: slog.New(slog.DiscardHandler)}
	removed := false
	first := kernel.Object{Remove: func(context.Context) error {
		removed = true
		return nil
	}}
	withoutRemove := kernel.Object{Kind: "broken"}
	err := e.removeAll(t.Context(), endpoint.Endpoint{}, []kernel.Object{first, withoutRemove})
	if !removed || err == nil || !strings.Contains(err.Error(), "remove broken") {
		t.Errorf("the other object is removed: %t; error: %v", removed, err)
	}
}
