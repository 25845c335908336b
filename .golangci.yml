version: "2"
run:
  timeout: 20m
  build-tags: [callers, daily, twokernel, upgrade]
  tests: true
linters:
  default: none
  enable: [govet, staticcheck, errcheck, errorlint, unused, ineffassign, unconvert, wastedassign, misspell, nolintlint, depguard, forbidigo, sloglint, gocritic]
  settings:
    staticcheck:
      checks: [all, -ST1000, -QF1001, -QF1008]
    lll: # scripts/long-lines.sh turns it on, for new lines only
      line-length: 120
    gocritic:
      disable-all: true
      enabled-checks: [ruleguard]
      settings:
        ruleguard:
          failOn: all
          rules: ${base-path}/scripts/lint/rules.go
    nolintlint:
      require-explanation: true
      require-specific: true
    sloglint:
      no-mixed-args: true
      static-msg: true
      key-naming-case: camel
    misspell:
      ignore-rules: [levle, bandwith]
    errcheck:
      exclude-functions:
        - (io.Closer).Close
        - (*os.File).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - (*github.com/cilium/ebpf.Map).Close
        - (*github.com/cilium/ebpf.Program).Close
        - (github.com/cilium/ebpf/link.Link).Close
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^(unix|syscall)\.(Setns|Unshare)$
          msg: only internal/linux/netns and tests/lab/netlab switch namespaces
        - pattern: ^runtime\.LockOSThread$
          msg: only internal/linux/netns and tests/lab/netlab lock threads
        - pattern: ^netns\.(Set|New|NewNamed)$
          pkg: ^github\.com/vishvananda/netns$
          msg: only internal/linux/netns and tests/lab/netlab switch namespaces
        - pattern: ^(unix|syscall)\.(AF_NETLINK|ParseNetlink.*)$
          msg: only internal/linux/nlio opens netlink sockets and reads attributes
        - pattern: ^nl\.(Subscribe.*|GetNetlinkSocketAt|Parse.*Attr.*|NetlinkRequest\.Execute.*)$
          msg: only internal/linux/nlio opens netlink sockets and reads attributes
        - pattern: ^netlink\.(Dial|NewAttributeDecoder|UnmarshalAttributes|.*Subscribe.*)$
          msg: only internal/linux/nlio opens netlink sockets and reads attributes
        - pattern: ^endpoint\.(Veth|Multikernel|Tap|Netdev)$
          msg: do not compare modes, ask for a property in spec/endpoint/mode.go
        - pattern: ^traits\.(Docker|Podman)$
          msg: do not ask for the engine, ask for a property in mknetd/internal/traits
        - pattern: ^testing\.(T|B|F|TB|common)\.Skip(f|Now)?$
          msg: only package suite skips a test, so that make fails if a tool is missing
        - pattern: ^fmt\.Print(f|ln)?$
          msg: write to an io.Writer that the caller gives
    depguard:
      rules:
        # The arrows: programs -> spec -> standard library and small libraries.
        spec:
          files: ["**/spec/**", "!$test"]
          deny:
            - {pkg: mknet/mk-cni, desc: spec imports no program}
            - {pkg: mknet/mknetd, desc: spec imports no program}
            - {pkg: mknet/mk-agent, desc: spec imports no program}
            - {pkg: mknet/shim, desc: spec imports no program}
            - {pkg: github.com/vishvananda, desc: spec opens no device}
        below-spec: # spec imports these packages, and passes their imports on
          files: ["${base-path}/internal/{crash,wakeup,link/inetsum,linux/fdpass,text/lazyre,text/quote,text/textfile}/**", "!$test"]
          deny: [{pkg: github.com/vishvananda, desc: spec opens no device}]
        internal:
          files: ["${base-path}/internal/**", "!$test"]
          list-mode: lax
          allow: [mknet/shim/transport] # child is a runtime: it reads and tries an agent's address
          deny:
            - {pkg: mknet/mk-cni, desc: code that programs share imports no program}
            - {pkg: mknet/mknetd, desc: code that programs share imports no program}
            - {pkg: mknet/mk-agent, desc: code that programs share imports no program}
            - {pkg: mknet/shim, desc: code that programs share imports no program}
        helpers:
          files: ["${base-path}/internal/**", "!${base-path}/internal/{child,sandbox}/**", "!$test"]
          deny:
            - {pkg: mknet/shim, desc: code that programs share imports no program}
            - {pkg: mknet/internal/child, desc: helpers know no launcher}
            - {pkg: mknet/internal/sandbox, desc: helpers know no sandbox}
        mk-cni:
          files: ["**/mk-cni/**", "**/internal/cniconfig/**", "!$test"]
          deny:
            - {pkg: mknet/mknetd, desc: programs meet only in spec and internal}
            - {pkg: mknet/shim, desc: programs meet only in spec and internal}
            - {pkg: mknet/mk-agent, desc: programs meet only in spec and internal}
            - {pkg: github.com/vishvananda, desc: mk-cni touches no link}
            - {pkg: github.com/coreos/go-iptables, desc: mk-cni touches no rule}
        mknetd:
          files: ["**/mknetd/**", "!$test"]
          deny:
            - {pkg: mknet/mk-cni, desc: programs meet only in spec and internal}
            - {pkg: mknet/mk-agent, desc: programs meet only in spec and internal}
            - {pkg: mknet/shim/pump, desc: mknetd carries no packets}
            - {pkg: mknet/shim/session, desc: mknetd carries no packets}
            - {pkg: mknet/shim/mkshim, desc: mknetd carries no packets}
            - {pkg: mknet/shim/transport, desc: mknetd carries no packets}
        # Inside mknetd: callers -> engine and its peers -> subjects -> kernel. A new package gets its folder's rule.
        kernel:
          files: ["**/mknetd/internal/{kernel,traits}/**", "!$test"]
          list-mode: lax
          allow:
            - mknet/mknetd/internal/traits
            - mknet/mknetd/internal/kernel
          deny: [{pkg: mknet/mknetd, desc: kernel packages get values and know no layer above them}]
        stores:
          files: ["**/mknetd/internal/{records,ipam,metrics}/**", "!$test"]
          list-mode: lax
          allow:
            - mknet/mknetd/internal/traits
            - mknet/mknetd/internal/kernel
          deny: [{pkg: mknet/mknetd, desc: these packages serve all others}]
        config:
          files: ["**/mknetd/internal/config/**", "!$test"]
          list-mode: lax
          allow:
            - mknet/mknetd/internal/traits
            - mknet/mknetd/internal/kernel
            - mknet/mknetd/internal/records
            - mknet/mknetd/internal/metrics
          deny: [{pkg: mknet/mknetd, desc: all layers above the stores read the configuration}]
        subjects:
          files: ["**/mknetd/internal/{policy,names,flows,dhcp,usage}/**", "!$test"]
          list-mode: lax
          allow:
            - mknet/mknetd/internal/traits
            - mknet/mknetd/internal/kernel
            - mknet/mknetd/internal/records
            - mknet/mknetd/internal/metrics
            - mknet/mknetd/internal/config
            - mknet/mknetd/internal/policy
            - mknet/mknetd/internal/names
            - mknet/mknetd/internal/flows
            - mknet/mknetd/internal/dhcp
            - mknet/mknetd/internal/usage
          deny: [{pkg: mknet/mknetd, desc: a subject knows neither the engine nor a caller}]
        engine:
          files: ["**/mknetd/internal/{engine,host,trace,restart}/**", "!$test"]
          list-mode: lax
          allow:
            - mknet/mknetd/internal/traits
            - mknet/mknetd/internal/kernel
            - mknet/mknetd/internal/records
            - mknet/mknetd/internal/metrics
            - mknet/mknetd/internal/config
            - mknet/mknetd/internal/policy
            - mknet/mknetd/internal/names
            - mknet/mknetd/internal/flows
            - mknet/mknetd/internal/dhcp
            - mknet/mknetd/internal/usage
            - mknet/mknetd/internal/ipam
            - mknet/mknetd/internal/host
            - mknet/mknetd/internal/trace
          deny: [{pkg: mknet/mknetd, desc: the engine and its peers know no caller and no old release}]
        migrate:
          files: ["**/mknetd/**", "!**/mknetd/internal/{migrate,daemon,commands/cli,commands/doctor}/**", "!$test"]
          deny: [{pkg: mknet/mknetd/internal/migrate, desc: migrations run at the start; other packages know only today's formats}]
        compiler:
          files: ["**/mknetd/internal/optional/cluster/compiler/**", "!$test"]
          list-mode: lax
          allow:
            - mknet/mknetd/internal/policy/kubepod
            - mknet/mknetd/internal/policy/lists
          deny:
            - {pkg: mknet/mknetd, desc: the compiler calls no kernel}
            - {pkg: k8s.io/client-go, desc: the compiler calls no API server}
        cluster:
          files: ["**/mknetd/internal/optional/cluster/**", "!$test"]
          deny: [{pkg: github.com/vishvananda, desc: kernel/tunnel makes the links and routes of a node}]
        # depguard sees only direct imports, so it also guards cluster, which passes Kubernetes on.
        kubernetes:
          files: ["$all", "!**/mknetd/internal/{optional/cluster,daemon,commands/cli}/**", "!**/tests/**", "!$test"]
          list-mode: lax
          allow: [k8s.io/client-go/util/workqueue] # it needs neither the client nor the object types
          deny:
            - {pkg: k8s.io/, desc: only cluster knows Kubernetes; take a function from cli or daemon}
            - {pkg: sigs.k8s.io/network-policy-api, desc: only cluster knows Kubernetes}
            - {pkg: mknet/mknetd/internal/optional/cluster, desc: only cli and daemon import cluster}
        run:
          files: ["**/mknetd/internal/**", "!**/mknetd/internal/commands/{cli,run}/**", "!$test"]
          deny:
            - {pkg: mknet/mknetd/internal/commands/run, desc: a job is a client of the daemon; only cli and main start one}
            - {pkg: mknet/mknetd/internal/commands/subcmd, desc: only cli and run have commands}
        workloads:
          files:
            - "**/mknetd/internal/**"
            - "!**/mknetd/internal/commands/**"
            - "!$test"
          deny:
            - {pkg: mknet/internal/child, desc: the daemon starts no workload}
            - {pkg: mknet/internal/sandbox, desc: the daemon starts no workload}
        sandbox-plan:
          files: ["**/internal/sandbox/plan/**", "!$test"]
          deny:
            - {pkg: os, desc: the plan reads no file}
            - {pkg: golang.org/x/sys, desc: the plan reads no file}
        jobs:
          files: ["**/mknetd/internal/commands/{run,subcmd}/**", "!$test"]
          deny:
            - {pkg: mknet/mknetd/internal/commands/doctor, desc: a job needs none of the daemon's callers}
            - {pkg: mknet/mknetd/internal/optional/cluster, desc: a job needs none of the daemon's callers}
            - {pkg: mknet/mknetd/internal/optional/containers, desc: a job needs none of the daemon's callers}
            - {pkg: k8s.io/, desc: a job needs no Kubernetes}
        policy:
          files: ["**/mknetd/internal/policy/**", "!$test"]
          deny: [{pkg: mknet/mknetd/internal/flows, desc: flows imports policy and not the other way}]
        callers:
          files: ["**/mknetd/**", "!**/mknetd/internal/daemon/**", "!$test"]
          deny: [{pkg: mknet/mknetd/internal/engine, desc: only package daemon knows the engine; callers declare the methods that they use}]
        daemon:
          files: ["**/mknetd/**", "!**/mknetd/internal/commands/cli/**", "!$test"]
          deny: [{pkg: mknet/mknetd/internal/daemon, desc: only the command line starts the daemon}]
        shim:
          files: ["**/shim/**", "!$test"]
          deny:
            - {pkg: mknet/mknetd, desc: programs meet only in spec and internal}
            - {pkg: mknet/mk-cni, desc: programs meet only in spec and internal}
            - {pkg: mknet/mk-agent, desc: mk-agent imports shim and not the other way}
            - {pkg: github.com/vishvananda/netlink, desc: mk-shim creates no interface}
        mk-agent:
          files: ["**/mk-agent/**", "!$test"]
          deny:
            - {pkg: mknet/mknetd, desc: programs meet only in spec and internal}
            - {pkg: mknet/mk-cni, desc: programs meet only in spec and internal}
  exclusions:
    generated: strict
    rules:
      - path: internal/linux/netns/|tests/lab/netlab/
        linters: [forbidigo]
      # Tests assert the words of messages.
      - path: _test\.go|tests/|scripts/demo/
        linters: [gocritic]
      - path: tests/lab/suite/
        linters: [forbidigo]
        text: skips a test
      - path: _test\.go|tests/|scripts/demo/
        linters: [forbidigo]
        text: LockOSThread|fmt\.Print
      - path: _test\.go|tests/|scripts/demo/|spec/endpoint/mode\.go
        linters: [forbidigo]
        text: do not compare modes
      - path: _test\.go|tests/|scripts/demo/|/nlio/
        linters: [forbidigo]
        text: opens netlink sockets
      - path: _test\.go|mknetd/internal/optional/containers/|mknetd/internal/traits/
        linters: [forbidigo]
        text: do not ask for the engine
      # These choose a mode.
      - source: '(return|Mode:|cmp\.Or\(req\.Mode,|const .* =) endpoint\.'
        linters: [forbidigo]
        text: do not compare modes
      # Closing a file that was only read cannot lose anything.
      - source: '(defer .*\.?(Close|CloseAll|RemoveAll|Remove)\()|(\bns\.Close\(\))'
        linters: [errcheck]
      - source: '(\.(Close|Remove|RemoveAll)\()|<-done'
        path: _test\.go|tests/|scripts/demo/
        linters: [errcheck]
      # A long string excuses its line, because grep cannot find a message that is cut in two.
      - source: '^([^"`]|"(\\.|[^"\\])*"|`[^`]*`)*("(\\.|[^"\\]){58,}"|`[^`]{58,})'
        linters: [lll]
      - path: mknetd/main\.go|mk-agent/internal/command/command\.go
        linters: [forbidigo]
        text: LockOSThread
formatters:
  enable: [gofumpt, gci]
  settings:
    gofumpt:
      module-path: mknet
    gci:
      sections: [standard, default, prefix(mknet)]
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
