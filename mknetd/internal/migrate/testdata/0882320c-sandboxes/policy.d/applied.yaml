# Written by `mknetd policy apply`. You may edit it, but the next apply drops comments.
---
apiVersion: mknet.internal/v1
kind: Attachment
metadata:
  name: ceiling
spec:
  networkACLRef:
    name: ceiling
  pools:
  - pods
---
apiVersion: mknet.internal/v1
kind: NetworkACL
metadata:
  name: ceiling
spec:
  egress:
  - action: deny
    domain: '*.bad.test'
    priority: 1
    protocol: all
  - action: deny
    cidr: 2001:db8:bad::/48
    priority: 2
    protocol: all
  - action: allow
    priority: 3
    protocol: all
