apiVersion: v1
kind: ServiceAccount
metadata: {name: mknet, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: mknet}
rules:
- {apiGroups: [""], resources: [nodes, pods, namespaces], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [services], verbs: [list, watch]} # for the lists of pods
- {apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: [list, watch]}
- {apiGroups: [policy.networking.k8s.io], resources: [clusternetworkpolicies], verbs: [list, watch]}
- {apiGroups: [mknet.internal], resources: [networkacls, securitygroups, attachments], verbs: [list, watch]}
- {apiGroups: [""], resources: [nodes/status], verbs: [patch]} # the condition NetworkUnavailable
- {apiGroups: [""], resources: [events], verbs: [create, patch]} # why a policy is not enforced
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: mknet}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: mknet}
subjects: [{kind: ServiceAccount, name: mknet, namespace: kube-system}]
