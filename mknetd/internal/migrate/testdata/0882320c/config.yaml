socket: /run/node-2887813547/mknetd.sock
stateDir: /run/node-2887813547/state
policyDir: /run/node-2887813547/policy.d
routedFrom: [198.51.100.1/32]
pools: [{name: pods, prefix: 10.91.0.0/24}]
resolver: {nameservers: [198.51.100.1]}
