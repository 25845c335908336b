socket: /run/node-3712966822/mknetd.sock
stateDir: /run/node-3712966822/state
policyDir: /run/node-3712966822/policy.d
childPool6: fd00:30::/64
pools: [{name: pods, prefix: 10.91.0.0/24, prefix6: "fd00:91::/64"}]
routedFrom: []
