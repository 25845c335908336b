// Package events tells tenants about their policies and pods. They can read neither mknetd's log nor
// doctor's findings.
//
// A reporter keeps the state that it has to tell, so no queue can grow or go stale. It asks
// backoff.allows, and then passes its newest Event to Writer.write, the only way to the API server.
package events

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/mknetd/internal/optional/cluster/kubeapi"
)

const (
	// callTimeout limits a call that mknetd can do without.
	callTimeout = 5 * time.Second
	// maxMessageBytes is near the 1 kB that the API events.k8s.io allows.
	maxMessageBytes = 1000
)

// outcome is the result of a write.
type outcome int

const (
	written    outcome = iota
	refused            // for good: drop the Event
	lost               // drop it too, but the API server may take a later one
	unanswered         // write it again when the backoff allows
)

// Writer writes the Events of one node.
type Writer struct {
	client  *kubeapi.Client
	node    string
	log     *slog.Logger
	backoff *backoff
}

// NewWriter returns the writer for the node with this name.
func NewWriter(client *kubeapi.Client, node string, log *slog.Logger) *Writer {
	return &Writer{client: client, node: node, log: log, backoff: newBackoff()}
}

// newEvent returns a warning. Events with the same identity have the same name.
func (w *Writer) newEvent(object corev1.ObjectReference, reason, message string, identity ...any) *corev1.Event {
	now := metav1.Now()
	sum := sha256.Sum256(fmt.Append(nil, identity...))
	return &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{
			Name:      fmt.Sprintf("mknet.%x", sum[:12]),
			Namespace: cmp.Or(object.Namespace, metav1.NamespaceDefault),
		},
		InvolvedObject: object,
		Type:           corev1.EventTypeWarning,
		Reason:         reason,
		Message:        fmt.Sprintf("%.*s", maxMessageBytes, message),
		Source:         corev1.EventSource{Component: "mknetd", Host: w.node},
		FirstTimestamp: now,
		LastTimestamp:  now,
		Count:          1,
	}
}

// write creates an Event, or updates one that the caller has written before. It logs a dropped one.
func (w *Writer) write(ctx context.Context, event *corev1.Event, writtenBefore bool) outcome {
	object := event.InvolvedObject
	err := w.createOrPatch(ctx, event, writtenBefore)
	result := w.backoff.record(object, outcomeOf(err))

	expected := ctx.Err() != nil || apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause)
	if (result == refused || result == lost) && !expected {
		w.log.Warn("cannot write the Event, dropping it", "namespace", object.Namespace, "name", object.Name,
			"reason", event.Reason, "message", event.Message, "err", err)
	}
	return result
}

// outcomeOf follows recordEvent of client-go: only a call without a reply is repeated.
func outcomeOf(err error) outcome {
	var reply *apierrors.StatusError
	switch {
	case err == nil:
		return written
	case !errors.As(err, &reply):
		return unanswered
	case reply.Status().Code >= http.StatusInternalServerError || apierrors.IsTooManyRequests(err):
		return lost
	}
	return refused
}

func (w *Writer) createOrPatch(ctx context.Context, event *corev1.Event, writtenBefore bool) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if writtenBefore {
		err := w.patch(ctx, event)
		if !apierrors.IsNotFound(err) { // else it has expired
			return err
		}
	}
	err := w.client.Core.Post().Namespace(event.Namespace).Resource("events").
		Body(event).MaxRetries(0).Do(ctx).Error()
	if !apierrors.IsAlreadyExists(err) {
		return err
	}
	sharedByNodes := event.InvolvedObject.Kind != "Pod" || event.Type == corev1.EventTypeNormal
	if sharedByNodes { // another one was first
		return nil
	}
	return w.patch(ctx, event) // mknetd has restarted, or a fault has come back
}

func (w *Writer) patch(ctx context.Context, event *corev1.Event) error {
	body, err := json.Marshal(map[string]any{
		"message":       event.Message,
		"count":         event.Count,
		"lastTimestamp": event.LastTimestamp,
	})
	if err != nil {
		return err
	}
	return w.client.Core.Patch(types.MergePatchType).Namespace(event.Namespace).Resource("events").Name(event.Name).
		Body(body).MaxRetries(0).Do(ctx).Error()
}
