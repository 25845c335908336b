# Written by `mknetd policy apply`. You may edit it, but the next apply drops comments.
---
apiVersion: mknet.internal/v1
kind: Attachment
metadata:
  name: client
spec:
  endpoints:
  - name: client
  securityGroupRefs:
  - name: client
---
apiVersion: mknet.internal/v1
kind: Attachment
metadata:
  name: web
spec:
  endpoints:
  - name: web-*
  securityGroupRefs:
  - name: web
---
apiVersion: mknet.internal/v1
kind: SecurityGroup
metadata:
  name: client
spec: {}
---
apiVersion: mknet.internal/v1
kind: SecurityGroup
metadata:
  name: web
spec:
  ingress:
  - from:
    - securityGroupRef:
        name: client
    ports:
    - port: 80
    protocol: tcp
  - from:
    - securityGroupRef:
        name: client
    ports:
    - portRange:
        from: 80
        to: 81
    protocol: udp
