package api_test

import (
	"context"
	"time"

	specapi "mknet/spec/api"
	"mknet/spec/endpoint"
)

func (*fake) Follow(_ context.Context, _ specapi.Filter, f func(specapi.Wakeup) error) error {
	return f(specapi.Wakeup{Time: time.Now(), Generation: endpoint.NewGeneration(), Attachment: att})
}

func (*fake) Collect(endpoint.Generation) {}

func (*fake) Deliver(endpoint.Generation) {}
