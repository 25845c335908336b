package api

import (
	"time"

	"mknet/spec/endpoint"
)

// Wakeup says that a packet waits for a parked child. It is one line of the answer to GET /v1/wakeups.
type Wakeup struct {
	Time       time.Time           `json:"time"` // at which the packet came
	Generation endpoint.Generation `json:"generation"`
	endpoint.Attachment
}
