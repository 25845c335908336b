{apiVersion: mknet.internal/v1, kind: NetworkACL, metadata: {name: children}, spec: {egress: [
  {priority: 1, action: deny, protocol: udp, ports: [{port: 99}]}, {priority: 2, action: allow}]}}
---
{apiVersion: mknet.internal/v1, kind: Attachment, metadata: {name: children}, spec: {networkACLRef: {name: children}, pools: [children]}}
