// Package kernel has the form in which mknetd's parts offer the engine their kernel objects. The
// packages below it make, check and remove such objects. They get values, and know neither the
// configuration nor the order of an endpoint's steps.
package kernel

import (
	"context"

	"mknet/spec/endpoint"
)

// Object is a kernel object of an endpoint. Its literal must give Ensure, Check and Remove.
// All functions may be called repeatedly.
type Object struct {
	Kind, Name, Where string
	Device            bool // a shim may have it open, so do not make it again
	Guard             bool // it checks packets, so the link must not be up without it
	Ensure            func(context.Context) error
	Check             func(context.Context) ([]endpoint.Fault, error)
	Remove            func(context.Context) error

	Create func(context.Context) error // a faster Ensure for an ADD; may be nil
}

func (o Object) String() string { return o.Kind + " " + o.Name + " (" + o.Where + ")" }

// Make makes the object for the first time.
func (o Object) Make(ctx context.Context) error {
	if o.Create != nil {
		return o.Create(ctx)
	}
	return o.Ensure(ctx)
}

// NoFaults is the Check of an object that mknetd does not compare.
func NoFaults(context.Context) ([]endpoint.Fault, error) { return nil, nil }

// NoChange is the Ensure or Remove of an object for which mknetd has nothing to do.
func NoChange(context.Context) error { return nil }
