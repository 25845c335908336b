package kube

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// Service returns the Service NAME.NAMESPACE with this spec in YAML.
func Service(name, spec string) *corev1.Service {
	name, namespace, _ := strings.Cut(name, ".")
	s := &corev1.Service{TypeMeta: Kinds["services"], ObjectMeta: Meta("service", namespace, name)}
	Read(spec, &s.Spec)
	return s
}
