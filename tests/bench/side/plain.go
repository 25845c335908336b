package side

import (
	"context"
	"time"
)

// plain plays a source or a sink on a connection such as the pump's, without IP and without a TUN.
func plain(o options) (Result, error) {
	conns, err := connect(context.Background(), o, 1)
	if err != nil {
		return Result{}, err
	}
	conn := conns[0]
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(o.window + Patience)); err != nil {
		return Result{}, err
	}
	return roles[o.role](conn, o.window)
}
