{{- if (.Values.names | default dict | dig "enabled" true) -}}
# The DNS proxy for policies with domain names. It has pods of its own, so that lookups go on
# while mknetd restarts.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: mknet-names, namespace: kube-system}
spec:
  selector: {matchLabels: {app: mknet-names}}
  updateStrategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}} # the new pod takes the old one's sockets
  template:
    metadata:
      labels: {app: mknet-names}
      annotations:
        checksum/config: {{ include "mknet.config" . | sha256sum | trunc 16 | quote }}
    spec:
      serviceAccountName: mknet
      automountServiceAccountToken: false
      priorityClassName: system-node-critical
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet # it asks the servers of its resolv.conf
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      nodeSelector: {kubernetes.io/os: linux}
      tolerations: [{operator: Exists}]
      terminationGracePeriodSeconds: 15
      containers:
      - name: names
        image: {{ .Values.image | quote }} # the same as mknetd's
        imagePullPolicy: IfNotPresent
        args: [names]
        # The old pod stays until the new one has run for 10 s. With maxSurge, the DaemonSet controller
        # can lose the timer of minReadySeconds, and the rollout then hangs.
        startupProbe: {exec: {command: [mknetd, --version]}, initialDelaySeconds: 10, periodSeconds: 2, timeoutSeconds: 30}
        terminationMessagePolicy: FallbackToLogsOnError
        securityContext: {privileged: true} # for mknetd's eBPF maps; the worker that reads queries has no privileges
        resources: {{ .Values.names | default dict | dig "resources" (dict "requests" (dict "cpu" "100m" "memory" "32Mi")) | toJson }}
        volumeMounts:
        - {name: config, mountPath: /etc/mknetd}
        - {name: run, mountPath: /run, mountPropagation: HostToContainer}
        - {name: bpf, mountPath: /sys/fs/bpf, mountPropagation: HostToContainer}
      volumes:
      - {name: config, configMap: {name: mknet}}
      - {name: run, hostPath: {path: /run}}
      - {name: bpf, hostPath: {path: /sys/fs/bpf}}
{{- end }}
