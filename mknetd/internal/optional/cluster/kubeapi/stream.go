package kubeapi

import (
	"context"
	"encoding/json"
	"fmt"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// ListPolicies decodes one NetworkPolicy at a time. client-go would decode the whole list at once if
// the API server cannot send it as a watch.
func (c *Client) ListPolicies(
	ctx context.Context, namespace string, options metav1.ListOptions, each func(*networkingv1.NetworkPolicy),
) (metav1.ListMeta, error) {
	var list metav1.ListMeta
	body, err := c.Networking.Get().Namespace(namespace).Resource("networkpolicies").
		VersionedParams(&options, metav1.ParameterCodec).SetHeader("Accept", runtime.ContentTypeJSON).Stream(ctx)
	if err != nil {
		return list, err
	}
	defer body.Close()
	d := json.NewDecoder(body)
	item := func() error {
		var np networkingv1.NetworkPolicy
		err := d.Decode(&np)
		if err == nil {
			each(&np)
		}
		return err
	}
	err = eachElement(d, '{', func() error {
		key, err := d.Token()
		switch {
		case err != nil:
			return err
		case key == "items":
			return eachElement(d, '[', item)
		case key == "metadata":
			return d.Decode(&list)
		}
		return d.Decode(new(json.RawMessage))
	})
	return list, err
}

// eachElement calls read for each element of a JSON object or array. null has none.
func eachElement(d *json.Decoder, opening json.Delim, read func() error) error {
	first, err := d.Token()
	if err != nil || first == nil {
		return err
	}
	if first != opening {
		return fmt.Errorf("got %v in JSON, want %v", first, opening)
	}
	for d.More() {
		if err := read(); err != nil {
			return err
		}
	}
	_, err = d.Token() // fails if the text is cut off
	return err
}
