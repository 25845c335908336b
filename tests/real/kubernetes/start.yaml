---
# A job of life.sh. Its pods are friends or not, so that policy allows them one port and forbids
# the other. Each sends packets to both, and connects to a pod of the other node.
apiVersion: batch/v1
kind: Job
metadata: {name: start-FRIEND}
spec:
  completions: PODS
  completionMode: Indexed # else a busy Job controller can count a pod twice, and start one too few
  parallelism: 20
  template:
    metadata: {labels: {friend: "FRIEND"}}
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 0
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {friend: "FRIEND"}}}
      volumes: [{name: life, hostPath: {path: /run/state/life}}]
      containers:
      - name: start
        image: mknet.test/tools:1
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        volumeMounts: [{name: life, mountPath: /life}]
        command: [bash, -c]
        args:
        - |
          while read -r pod address; do
            if [ "${pod%%.*}" = "$NODE" ]; then near=$address; else far=$address; fi
          done < /life/pods
          say() { # ADDRESS PORT VERDICT
            line="$EPOCHREALTIME start.$HOSTNAME $1 $3"
            echo "$line" > /dev/udp/$1/$2
            echo "$line" >> /life/sent
          }
          say $near ALLOWED allowed
          say $near FORBIDDEN forbidden
          say $far FORBIDDEN forbidden
          start=${EPOCHREALTIME/./}
          exec 3<> /dev/tcp/$far/ALLOWED
          echo FRIEND $(((${EPOCHREALTIME/./} - start) / 1000)) >> /life/starts
          say $far ALLOWED allowed
          say $far FORBIDDEN forbidden
