// Package events tells tenants about their policies and pods. They can read neither mknetd's log nor
// doctor's findings.
package events

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"mknet/mknetd/internal/cluster/kubeapi"
)

// callTimeout limits a call that mknetd can do without.
const callTimeout = 5 * time.Second

// Writer writes the Events of one node.
type Writer struct {
	client *kubeapi.Client
	node   string
	log    *slog.Logger
}

// NewWriter returns the writer for the node with this name.
func NewWriter(client *kubeapi.Client, node string, log *slog.Logger) *Writer {
	return &Writer{client: client, node: node, log: log}
}

// newEvent returns a warning. Events with the same identity have the same name.
func (w *Writer) newEvent(object corev1.ObjectReference, reason, message string, identity ...any) *corev1.Event {
	now, name := metav1.Now(), sha256.Sum256(fmt.Append(nil, identity...))
	return &corev1.Event{
		ObjectMeta:     metav1.ObjectMeta{Name: fmt.Sprintf("mknet.%x", name[:12]), Namespace: cmp.Or(object.Namespace, metav1.NamespaceDefault)},
		InvolvedObject: object, Type: corev1.EventTypeWarning, Reason: reason, Message: fmt.Sprintf("%.1000s", message),
		Source: corev1.EventSource{Component: "mknetd", Host: w.node}, FirstTimestamp: now, LastTimestamp: now, Count: 1,
	}
}

func (w *Writer) createEvent(ctx context.Context, event *corev1.Event) error {
	return w.client.Core.Post().Namespace(event.Namespace).Resource("events").Body(event).Timeout(time.Minute).Do(ctx).Error()
}
