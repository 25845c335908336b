#!/bin/bash
# admission.sh: tests the manifest's ValidatingAdmissionPolicies on the API server that is up. It needs no nodes.
set -eu
. "$(dirname "$0")/checks.sh"
version=$(k get --raw /version | jq -r .gitVersion)
for name in free strict; do
	k create namespace $name > /dev/null
	k -n $name create serviceaccount default &> /dev/null || true # a controller may be first
done
apply <<- END
	apiVersion: apiextensions.k8s.io/v1
	kind: CustomResourceDefinition
	metadata: {name: sandboxes.example.org}
	spec:
	  group: example.org
	  scope: Namespaced
	  names: {kind: Sandbox, plural: sandboxes}
	  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
END

words='
	def note($key; $text): .metadata.annotations[$key] = $text;
	def list: note("mknet.internal/allow"; "example.org");
	def audit($text): note("mknet.internal/audit"; $text);
	def host: .spec.hostNetwork = true;
	def named($name): .metadata.name = $name;
	def template: {metadata: {labels: {app: "a"}}, spec: {schedulerName: "none", containers: [{name: "a", image: "a"}]}};
	def object($apiVersion; $kind): {$apiVersion, $kind, spec: .} | named("a");
	def pod: template + {apiVersion: "v1", kind: "Pod"} | named("a");
	def job(edit): {template: (template | .spec.restartPolicy = "Never" | edit)};
	def cronjob(edit): {schedule: "@daily", jobTemplate: {spec: job(edit)}} | object("batch/v1"; "CronJob");
	def workloads(edit): cronjob(edit), (job(edit) | object("batch/v1"; "Job")),
		({template: (template | edit)} | object("v1"; "ReplicationController"),
			(.selector.matchLabels.app = "a" | object("apps/v1"; "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet")));
	def custom: object("example.org/v1"; "Sandbox");
	def pods(edit): (pod | edit), workloads(edit), ({podTemplate: (template | edit)} | custom);
	def namespace: {} | object("v1"; "Namespace");
	def others: namespace, ({ports: [{port: 80}]} | object("v1"; "Service")),
		({}, {template: "text"}, {template: [1]}, {template: {metadata: null}}, "text" | custom);'
objects() { jq -n "$words $1"; }
# kubectl prints equal warnings once, so this reads them in its log of the replies.
replies() { objects "$2" | k -n "$1" create --dry-run=server -v 8 -f - 2>&1; } # NAMESPACE OBJECTS
warned() {                                                                   # NAMESPACE OBJECTS PATTERN
	local out
	out=$(replies "$1" "$2") || grep -i '^error' <<< "$out"
	echo "$(grep -cE "Warning: 299 .*mknet.*$3" <<< "$out") of $(grep -c 'created (server dry run)' <<< "$out")"
}
warns() { check "$version warns of $1" "^$2 of $2$" warned free "$3" "$4"; } # WHAT COUNT OBJECTS PATTERN

soon "$version warns of a list on a Namespace, Service or custom resource" '^7 of 7$' warned free 'others | list' "confines no pod"
warns "a list on a workload" 7 'workloads(.) | list' "into spec.*template.metadata.annotations"
warns "a list on a jobTemplate" 1 'cronjob(.) | .spec.jobTemplate |= list' "into spec.jobTemplate.spec.template"
warns "a list that differs from the template's" 7 'workloads(list) | note("mknet.internal/allow"; "")' "confines no pod"
warns "a label" 9 'pods(.metadata.labels."mknet.internal/allow" = "example.org")' "the label mknet.internal/allow"
warns "similar keys" 27 'pods(note("k8s.mknet.internal/allow", "mknet.io/egress", "mknet.internal/allow-a"; ""))' "not know"
warns "hostNetwork" 9 'pods(list | host)' hostNetwork
warns "a mistyped mode" 9 'pods(list | audit("ture"))' "must be"
warns "a mistyped demand" 2 'namespace | .metadata.labels."mknet.internal/require-lists" = "true", note("mknet.internal/require-list"; "true")' "demands that"
check "$version is silent about right objects" '^0 of 51$' warned free 'others, (workloads(list) | list),
	pods(host), pods(list | audit("true")), pods(note("mknet.internal/allow.claim"; "")),
	pods(note("checksum/mknet"; "") | note("example.org/allow"; "")),
	(namespace | .metadata.labels."mknet.internal/require-list" = "true")' ""

strict() { k -n strict "$@"; }
create() { objects "$2" | k -n "$1" create --dry-run=server -f -; } # NAMESPACE OBJECTS
objects 'pod | named("old"), (list | named("listed"), (audit("true") | named("trial")), (host | named("host")))' | apply -n strict 2> /dev/null
check "$version warns of a demand on kube-system" "no effect" k label namespace kube-system strict mknet.internal/require-list=yes
soon "$version refuses a pod without a list" "Forbidden.*without a list" create strict pod
check "$version refuses hostNetwork" "Forbidden.*hostNetwork" create strict 'pod | list | host'
check "$version refuses a list that only reports" "Forbidden.*only reports" create strict 'pod | list | audit("True")'
check "$version takes pods with a list" '^0 of 18$' warned strict 'pods(list | audit("false")), pods(note("mknet.internal/allow.a"; ""))' ""
check "$version tells the author of a workload" '^21 of 21$' warned strict 'workloads(., (list | host, audit("true")))' "refuses pods"
check "$version keeps the list" Forbidden strict annotate pod listed mknet.internal/allow-
check "$version keeps it enforced" Forbidden strict annotate pod listed mknet.internal/audit=true
check "$version keeps it in an update of the status" Forbidden strict patch pod listed --subresource status -p '{"metadata": {"annotations": null}}'
count() { strict "$@" -o name 2> /dev/null | wc -l; }
check "$version updates older pods" '^4$' count label pods --all new=label
check "$version updates their status" '^4$' count patch pods old listed trial host --subresource status -p '{"status": {"message": "new"}}'
check "$version deletes them" '^4$' count delete pods --all
check "$version demands nothing in kube-system" created create kube-system 'pod | host | .spec.serviceAccountName = "mknet"'
k label namespace strict --overwrite mknet.internal/require-list=false > /dev/null
soon "$version ends the demand" created create strict pod
k label namespace kube-system mknet.internal/require-list- > /dev/null
k delete namespace/free namespace/strict crd/sandboxes.example.org --wait=false > /dev/null
