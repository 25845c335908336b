# Each change gets the targets of .ci/run. Once a week, the other targets of `make release` run.
# actionlint checks this file, but it has not run on GitHub.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  change:
    if: github.event_name != 'schedule'
    strategy:
      fail-fast: false
      matrix:
        target: [lint, lint-ci, demo, test, race]
        include:
          - {target: integration, shard: 1/3}
          - {target: integration, shard: 2/3}
          - {target: integration, shard: 3/3}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      TARGET: ${{ matrix.target }}
      SHARD: ${{ matrix.shard }}
    # The targets install Debian's packages. Tests make namespaces, load eBPF programs and mount
    # overlays. The volumes keep those off the container's own overlay, because Linux limits their depth.
    # Each host of the test cluster needs a cgroup right below the machine's root cgroup.
    container: &debian
      image: golang:1.27-bookworm
      options: --privileged --init --cgroupns=host
      volumes:
        - /lib/modules:/lib/modules:ro
        - /etc
        - /tmp
        - /var/lib
        - /var/tmp
    steps: &steps
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # make upgrade builds the last release
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # Each target compiles other packages, so each has its own cache. A new commit starts from the last one's.
      - uses: actions/cache@v5
        with:
          path: |
            /go/pkg/mod
            ~/.cache/go-build
            ~/.cache/mknet-lint
            bin/tools/golangci-lint-*
          key: ${{ matrix.target }}-${{ matrix.shard }}-${{ hashFiles('**/go.sum') }}-${{ github.sha }}
          restore-keys: ${{ matrix.target }}-${{ matrix.shard }}-${{ hashFiles('**/go.sum') }}-
      - name: Let root use the runner's clone
        run: git config --system --add safe.directory '*'
      # Tests run bwrap as nobody. Ubuntu's restriction also holds in a privileged container.
      - name: Let ordinary users make user namespaces
        run: |
          setting=/proc/sys/kernel/apparmor_restrict_unprivileged_userns
          if [ -e "$setting" ]; then echo 0 > "$setting"; fi
      - run: make "$TARGET"

  # The runner is a VM with sudo. Its /dev/kvm is closed to the user, and its Go is older than that of go.mod.
  readme:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    defaults:
      run:
        shell: bash # adds pipefail
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - run: sudo env "PATH=$PATH" make demo | tee "$RUNNER_TEMP/demo.log"
      - name: Demand that run --child has used KVM
        run: |
          grep -q 'host# mknetd run --child' "$RUNNER_TEMP/demo.log"
          if grep emulate "$RUNNER_TEMP/demo.log"; then exit 1; fi
      - run: sudo env "PATH=$PATH" CI=true make test

  vulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - run: make vulncheck

  weekly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        target:
          [sweep, crash, fuzz, faults, upgrade, runtimes, callers, clusters,
           vm, twokernel, jobs, kernels, strict, arm64, systemd, package]
        shard: [1/1]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    env:
      TARGET: ${{ matrix.target }}
    container: *debian
    steps: *steps
