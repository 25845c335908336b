socket: /run/node-4143393758/mknetd.sock
stateDir: /run/node-4143393758/state
policyDir: /run/node-4143393758/policy.d
childPool6: fd00:30::/64
pools: [{name: pods, prefix: 10.91.0.0/24, prefix6: "fd00:91::/64"}]
names: {servers: [198.51.100.1]}
