# mknet. `make help` lists the targets; CONTRIBUTING.md says which of them CI runs.

SHELL       := bash
.SHELLFLAGS := -euo pipefail -c
export CGO_ENABLED := 0
# With equal flags, programs, tests and tools share their compiled packages. The linker would only strip their DWARF.
export GOFLAGS := $(shell PATH=$$PATH:/usr/local/go/bin go env GOFLAGS) -trimpath -gcflags=all=-dwarf=false
export PATH := $(PATH):/usr/sbin:/sbin:/usr/local/go/bin

VERSION ?= $(shell scripts/version.sh)
export VERSION := $(VERSION)
LDFLAGS := -s -w -X mknet/spec/version.Version=$(VERSION)
GOBUILD := go build -trimpath -ldflags '$(LDFLAGS)'
# make race RACE_TESTS=test-slow (or sweep) takes the tests of that target instead.
RACE_TESTS ?= test
FUZZTIME ?= 30s
BIN      ?= bin

# -p packages are tested at the same time, each in -parallel private hosts.
TESTFLAGS ?= -count 1 -vet=off -ldflags='-s -w' -p 3 -parallel 4 -timeout 40m
# $(call tests,TARGET,DIRECTORIES,FLAGS) runs the tests whose markers (tests/lab/suite) name TARGET.
# With MKNET_REQUIRE a test fails if something is missing, instead of being skipped.
tests = MKNET_REQUIRE=all go test -json $(TESTFLAGS) $(3) -exec '"$(CURDIR)/bin/tools/pick" exec $(1)' $$(bin/tools/pick packages $(1) $(2))

# make crash CHURN=10000 (or 1h) kills programs at random for so many operations, instead of
# walking the crash points; SEED repeats the choices of an earlier run.
CHURN ?=
SEED  ?=

.PHONY: help alerts browsers daily load attack build build-demo build-crash build-tests build-slow-tests reference setup bpf-tools generate demo test test-slow sweep fresh race race-unit race-node lint lint-ci vulncheck readme fuzz crash callers docker walk engines devcontainer releases compat conformance multikernel twokernel jobs kernels-child kernels bench bench-job bench-pump bench-vsock bench-children bench-pods bench-policy bench-node bench-sandbox install uninstall deb dist try-deb systemd image manifest pictures containerd2 kubernetes clean

help: ## list the targets
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed 's/:.*## /\t/' | expand -t 14

setup:
	@scripts/setup.sh

build: ## build the four programs into bin/
	@mkdir -p $(BIN)
	$(GOBUILD) -o $(BIN)/ ./mk-cni ./mknetd ./mk-agent
	$(GOBUILD) -o $(BIN)/mk-shim ./shim

reference: ## build the reference CNI plugins into bin/
	go build -C tests/real/callers/reference -trimpath -o $(CURDIR)/bin/ tool

bpf-tools:
	@scripts/setup.sh scripts/bpf-packages.txt

generate: bpf-tools ## compile the eBPF programs; their objects are committed
	go generate ./mknetd/internal/kernel/datapath/bpf

build-crash: ## build the programs with crash points into bin/crashpoints/
	@mkdir -p bin/crashpoints
	$(GOBUILD) -tags crashpoints -o bin/crashpoints/ ./mk-cni ./mknetd ./mk-agent
	$(GOBUILD) -tags crashpoints -o bin/crashpoints/mk-shim ./shim

# A build with another layout of the policy maps, for the test that changes between builds.
bin/other/mknetd: $(shell find internal mknetd mk-cni spec shim/tun go.mod -type f)
	@rm -rf bin/other && mkdir -p bin/other/src
	@cp -r go.mod go.sum internal spec mknetd mk-cni shim bin/other/src
	@sed -i 's/^\t__u32 back;/\t__u32 other[2];\n&/' bin/other/src/mknetd/internal/kernel/datapath/bpf/policy_maps.h
	@go generate -C bin/other/src ./mknetd/internal/kernel/datapath/bpf
	go build -C bin/other/src -trimpath -o .. ./mknetd
	@rm -r bin/other/src

build-tests: setup bpf-tools build-demo build-crash reference ## install and build all that make test uses
	@go build -o bin/tools/ ./tests/lab/summary ./tests/lab/suite/pick
	@go tool -n bpf2go >/dev/null

build-demo: build
	@go build -trimpath -ldflags '-s -w' -o bin/tools/ github.com/containernetworking/cni/cnitool ./scripts/demo

demo: setup build-demo ## run a job in a second kernel, and show the steps behind it, in a private host
	@scripts/child-tools.sh 6.1 || true # without them, the demo says what is missing
	@bin/tools/demo

test: build-tests ## the unit tests, tests/node, the data path's guards and five crash points
	@slow=$$(( $$(bin/tools/pick count test-slow .) + $$(bin/tools/pick count sweep .) )); TIMEFORMAT='%U s of CPU time in programs, %S s in the kernel'; \
	{ time $(call tests,test,.); } | bin/tools/summary -slow $$slow

build-slow-tests: build-tests bin/other/mknetd
	@scripts/setup.sh tests/node/cli/packages.txt

test-slow: build-slow-tests ## the tests that are marked as slow: datapath, cluster, crashes, conformance, short attack and load
	@$(call tests,test-slow,.) | bin/tools/summary

sweep: build-tests ## restart mknetd for each crash point, failing netlink request, changed key and step of encryption
	@$(call tests,sweep,.) | bin/tools/summary

daily: build-tests ## play everyday situations on the plugin ptp and on each kind of mknet network
	MKNET_REQUIRE=all go test -tags daily $(TESTFLAGS) ./tests/slow/daily

# One test runs at a time, because floods are measured.
attack: build-tests ## attack a node from a pod, a child and a caller, and print the effect on others
	@MKNET_ATTACK=1 $(call tests,attack,.,-p 1 -parallel 1) | bin/tools/summary

load: setup build ## play heavy users: 50,000 connections, 5,000 queries a second, the cost of a new flow (about 8 minutes)
	MKNET_LOAD=1 MKNET_REQUIRE=all go test -v -count 1 -parallel $(or $(LOAD_HOSTS),2) -timeout 2h ./tests/slow/load
	go test -run '^$$' -bench NewFlow -benchtime 1x ./tests/slow/load

fresh: ## run the README's first commands on a Debian with only Go, make and git
	@scripts/fresh.sh

race: race-unit race-node ## both runs with the race detector

race-unit: build-tests ## the tests of make test beside the programs' packages, with the race detector
	@CGO_ENABLED=1 $(call tests,$(RACE_TESTS),mk-cni mknetd mk-agent shim spec internal,-race) | bin/tools/summary

# The first test proves that a report fails a test. GLIBC_TUNABLES turns rseq off, because mk-shim's
# seccomp filter refuses that call, and glibc would then end the program. The detector needs glibc,
# so mk-agent is linked again, statically: it must start in an empty root.
race-node: build-tests $(if $(filter test-slow,$(RACE_TESTS)),build-slow-tests) ## tests/node against programs that are built with the race detector
	CGO_ENABLED=1 MKNET_REQUIRE=all go test -race $(TESTFLAGS) -run TestRace ./tests/lab/netlab
	$(MAKE) build BIN=bin/race CGO_ENABLED=1 GOFLAGS='$(GOFLAGS) -race'
	CGO_ENABLED=1 go build -race -ldflags '$(LDFLAGS) -linkmode external -extldflags -static' -o bin/race/ ./mk-agent
	@cd bin/race && for other in ../*; do [ $$other = ../race ] || [ -e $${other#../} ] || ln -sf $$other .; done
	@MKNET_PROGRAMS=bin/race GLIBC_TUNABLES=glibc.pthread.rseq=0 $(call tests,$(RACE_TESTS),tests/node) | bin/tools/summary

lint: setup ## check formatting, style, vet, staticcheck and imports
	go run ./scripts/style
	scripts/golangci-lint.sh fmt --diff mk-cni mknetd mk-agent shim spec internal scripts tests
	scripts/golangci-lint.sh run
	for script in scripts/*.sh deploy/*.sh deploy/kubectl-mknet deploy/debian/p* tests/*/*.sh tests/*/*/*.sh .ci/run; do bash -n $$script; done

lint-ci: ## check the workflow for GitHub Actions; needs micromamba
	dir=$$(scripts/conda.sh actionlint=1.7.12); "$$dir/actionlint"

vulncheck: ## look for known vulnerabilities in the code that the programs call; needs the internet
	go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./mk-cni ./mknetd ./mk-agent ./shim

readme: setup build ## follow the README from the installation to its end, in a private host
	@scripts/setup.sh <(printf '%s\n' 'containerd containerd' 'runc runc' containernetworking-plugins)
	MKNET_REQUIRE=all go test -tags callers $(TESTFLAGS) -run TestReadme ./tests/real/callers

browsers: setup build ## run Node and Chromium under a tls rule
	@scripts/setup.sh tests/slow/browsers/packages.txt
	MKNET_REQUIRE=all go test $(TESTFLAGS) ./tests/slow/browsers

alerts: ## test deploy/alerts.yaml with promtool
	@scripts/setup.sh tests/real/alerts/packages.txt
	promtool test rules tests/real/alerts/alerts_test.yaml

fuzz: setup ## run every fuzz target for FUZZTIME
	@scripts/fuzz.sh $(FUZZTIME)

crash: build-tests ## kill mknetd, mk-cni and mk-shim at every crash point; with CHURN=10000 or 1h at random, for so many operations or so long
ifeq ($(CHURN),)
	MKNET_CRASH_WALK=all MKNET_REQUIRE=all go test -v -count 1 -timeout 6h -run 'TestEveryCrashPoint$$' ./tests/slow/crash
else
	MKNET_CHURN=$(CHURN) MKNET_CHURN_SEED=$(SEED) MKNET_REQUIRE=all go test -v -count 1 -timeout 12h -run 'TestChurn$$' ./tests/slow/crash
endif

releases:
	@tests/slow/compat/build.sh

# The engines download while the releases compile.
compat: setup build build-crash reference ## upgrade a live node from each release, go back, and compare flags, routes and Go API
	@$(MAKE) -s -j2 engines releases
	@go build -C tests/slow/compat/apidiff -o $(CURDIR)/bin/tools/ .
	@go build -o bin/tools/ ./tests/lab/summary
	@MKNET_REQUIRE=all go test -tags compat -count 1 -json $(TESTFLAGS) ./tests/slow/compat | bin/tools/summary
	@MKNET_REQUIRE=all go test -tags compat -count 1 -json $(TESTFLAGS) -run '^TestUpgradeOf' ./mknetd/internal/cluster | bin/tools/summary

# Neither Debian 12 nor conda-forge has containerd 2. With GOGC, the compiler trades memory for time.
BUILD_CONTAINERD := GOGC=400 go build -C tests/real/callers/containerd2 -tags 'no_btrfs no_devmapper no_zfs' -ldflags '-s -w' -o $(CURDIR)/bin/containerd2/

containerd2:
	$(BUILD_CONTAINERD) github.com/containerd/containerd/v2/cmd/{containerd,containerd-shim-runc-v2,ctr}

engines: setup
	@tests/real/callers/engines/fetch.sh

# The Dev Containers CLI has no dependencies, but needs a newer Node than Debian's.
devcontainer:
	dir=$$(scripts/conda.sh nodejs=22); \
	PATH=$$dir:$$PATH npm install --silent --ignore-scripts --no-audit --prefix bin/devcontainer @devcontainers/cli@0.92.0; \
	ln -sf "$$dir/node" bin/devcontainer/node_modules/.bin/

ENGINE_TESTS = MKNET_REQUIRE=all go test -tags callers $(TESTFLAGS) ./tests/real/callers/engines

docker: build reference engines ## confine a container of Docker 28, Compose and podman 5, and take a short walk; make callers has all cases
	$(ENGINE_TESTS) -run TestShort

walk: build reference engines ## play random operations on mknet and on bridges; ENGINE=docker SEED=7 STEPS=40 repeats a walk
	$(if $(RELEASE),@tests/slow/compat/build.sh)
	$(ENGINE_TESTS) -v -timeout 4h -run '(?i)^TestWalkWith$(ENGINE)' -seed $(or $(SEED),0) -steps $(or $(STEPS),500) -release '$(RELEASE)'

callers: setup build reference containerd2 engines devcontainer ## test real CNI callers, the networks for Docker and podman 5, and mknetd beside Docker, podman, firewalld and kube-proxy
	@scripts/setup.sh tests/real/callers/packages.txt
	$(BUILD_CONTAINERD) github.com/containerd/nerdctl/v2/cmd/nerdctl
	go build -C tests/real/callers/programs -o $(CURDIR)/bin/callers/ . tool
	dir=$$(scripts/conda.sh kubernetes-server=1.34); ln -sf "$$dir/kube-proxy" bin/callers/
	dir=$$(scripts/conda.sh nomad=1.11); ln -sf "$$dir/nomad" bin/callers/
	go run ./tests/real/callers
	MKNET_REQUIRE=all go test -tags callers -v -timeout 30m ./tests/real/callers
	@tests/slow/compat/build.sh
	$(ENGINE_TESTS) -skip '^TestWalkWith'

kubernetes: setup reference ## test mknet in a real Kubernetes cluster; ONLY=smoke runs one part, see its README
	@scripts/setup.sh tests/real/kubernetes/packages.txt
	tests/real/kubernetes/build.sh $(ONLY)
	@tests/real/kubernetes/test.sh $(ONLY)

conformance: setup build reference ## check mk-cni, ptp and bridge against CNI 1.1.0; writes spec/conformance.md
	go run ./tests/slow/conformance -compare veth,ptp,bridge > bin/conformance.md
	@mv bin/conformance.md spec/

multikernel: setup build ## run mk-shim and mk-agent on a model of Multikernel Linux's vsock, with eight busy children
	MKNET_LOAD_MIB=16 MKNET_REQUIRE=all go test -v -count 1 $(TESTFLAGS) ./tests/slow/multikernel/...

JOB_TESTS := ^Test(JobsUnder|FaultsOfAJob|EnclosureOfAChild|CommandOnTheConsole)

twokernel: setup build-demo ## run docs/child-kernels.md and the demo on real kernels in QEMU, over AF_VSOCK; boot and clone a guest on a TAP
	@scripts/child-tools.sh 6.1
	@tests/slow/compat/build.sh
	@tests/real/twokernel/image.sh bin bin/twokernel
	@tests/real/twokernel/nested-image.sh bin/twokernel bin/releases/53b56f29/mknetd
	@tests/real/twokernel/dialler-image.sh bin bin/twokernel
	MKNET_REQUIRE=all go test -tags twokernel $(TESTFLAGS) -parallel 2 -timeout 2h -skip '$(JOB_TESTS)' ./tests/real/twokernel
	@tests/real/twokernel/image.sh bin bin/kernels/newest newest
	@tests/real/twokernel/nested-image.sh bin/kernels/newest
	@tests/real/twokernel/dialler-image.sh bin bin/kernels/newest
	MKNET_REQUIRE=all go test -tags twokernel $(TESTFLAGS) -timeout 2h -run 'TestHostsVsockListeners|TestOneLineOnVhostVsock' ./tests/real/twokernel -images kernels/newest
	@for stage in kernels hvsock; do MKNET_REQUIRE=all go test $(TESTFLAGS) -count 1 -run TestChecks ./scripts/demo -stage $$stage; done
	@tests/real/twokernel/guest-image.sh bin/twokernel
	GUEST=$(CURDIR)/bin/twokernel MKNET_REQUIRE=all go test -tags twokernel $(TESTFLAGS) -count 1 -run 'TestQEMU|TestPages' ./tests/node/lifecycle ./tests/node/docs
	@bin/tools/demo kernels

KERNELS ?= 6.1 6.12 newest

kernels-child: setup build-demo ## boot each of Debian's kernels in QEMU as a child, with a few jobs
	@scripts/child-tools.sh $(filter-out minimal,$(KERNELS))
	@$(if $(filter minimal,$(KERNELS)),scripts/setup.sh tests/real/twokernel/build-packages.txt)
	@go test -c -vet=off -ldflags='-s -w' -o bin/tools/hostile.test ./tests/node/hostile
	@go test -c -vet=off -ldflags='-s -w' -o bin/tools/cluster.test ./mknetd/internal/cluster
	@for kernel in $(KERNELS); do tests/real/twokernel/image.sh bin bin/kernels/$$kernel $$kernel; done
	@for kernel in $(filter-out minimal,$(KERNELS)); do \
		MKNET_REQUIRE=all go test -tags twokernel $(TESTFLAGS) -short -run 'TestStartAChild|TestJobsUnderRunChild' ./tests/real/twokernel -images kernels/$$kernel; done

jobs: setup build ## run one table of jobs under run, run --child and child run --exec, on Linux 6.1 and the newest kernel
	@scripts/child-tools.sh 6.1 newest
	@for kernel in 6.1 newest; do \
		MKNET_REQUIRE=all go test -tags twokernel $(TESTFLAGS) -parallel 2 -timeout 2h -run '$(JOB_TESTS)' ./tests/real/twokernel -images kernels/$$kernel; done

kernels: kernels-child ## run a pod, a guest and a child on Debian's kernels in QEMU; KERNELS=minimal builds one without BTF
	@go test -c -tags twokernel -vet=off -ldflags='-s -w' -o bin/tools/kernels.test ./scripts/demo
	@printf '%s\n' $(KERNELS) | xargs -P 2 -I {} bash -c \
		'out=$$(bin/tools/kernels.test -test.run TestKernel -test.timeout 90m -images kernels/{} 2>&1); status=$$?; echo "kernel {}: $$out"; exit $$status'

bench: bench-pump bench-vsock bench-children bench-pods bench-policy bench-node bench-sandbox bench-job ## every benchmark

bench-job: setup build ## measure the start of run --child beside the same QEMU, and the streams of a job; BENCH_OUT=DIR writes job.json
	@scripts/child-tools.sh 6.1
	go run ./tests/bench job

bench-pump: setup build ## measure the packet pump and other programs; BENCH_OUT=DIR writes pump.json
	@scripts/setup.sh tests/bench/packages.txt
	-go build -C tests/bench/peers -ldflags '-s -w' -o $(CURDIR)/bin/peers/ tool
	go run ./tests/bench pump

bench-vsock: setup build-demo ## measure the pump and other programs on AF_VSOCK, in QEMU; BENCH_OUT=DIR writes vsock.json
	@scripts/setup.sh tests/real/twokernel/packages.txt
	go build -C tests/bench/peers -ldflags '-s -w' -o $(CURDIR)/bin/peers/ tool
	go build -ldflags '-s -w' -o bin/tools/ ./tests/bench
	@tests/bench/vsock-image.sh bin 6.12
	bin/tools/bench vsock -rounds 3 -seconds 0.2

bench-children: setup build ## measure the memory and idle CPU of 100 connected children; BENCH_OUT=DIR writes children.json
	go run ./tests/bench children

bench-pods: setup build reference ## measure the traffic between two pods, with plain routing, ptp and bridge; BENCH_OUT=DIR writes pods.json
	go run ./tests/bench pods

bench-policy: setup build ## measure the cost of policies, iptables and nft; BENCH_OUT=DIR writes policy.json, rules.json, trace.json and packets.json
	@scripts/setup.sh tests/bench/packages.txt
	@go test -run '^$$' -bench '^Benchmark(Policy|Trace)$$' -benchtime 1x ./mknetd/internal/kernel/datapath | grep -v ' ns/op'
	@go test -run '^$$' -bench '^BenchmarkPacket$$' -benchtime 1x ./mknetd/internal/kernel/firewall | grep -v ' ns/op'
	go run ./tests/bench policy -rounds 15

bench-node: setup build reference engines ## measure ADD, DEL and a TAP beside ptp, a container beside Docker's bridge, and nodes with 4,096 endpoints; BENCH_OUT=DIR writes node.json
	@scripts/setup.sh tests/bench/packages.txt
	go run ./tests/bench node $(BENCH_FLAGS)

bench-sandbox: setup bpf-tools build bin/other/mknetd ## measure rules by name, tls beside proxies, policy set and flow records; BENCH_OUT=DIR writes sandbox.json
	@scripts/setup.sh tests/bench/sandbox/packages.txt
	go run ./tests/bench/sandbox

install: build ## install and start mknet; you can set DESTDIR and PREFIX
	deploy/install.sh

uninstall: ## remove mknet from this machine, with its configuration
	deploy/uninstall.sh

deb: dist-$(shell go env GOARCH) ## the Debian package for this machine, in bin/dist

dist: dist-amd64 dist-arm64 ## archives and Debian packages for amd64 and arm64, with SHA256SUMS, in bin/dist
	cd bin/dist && sha256sum *.tar.gz *.deb > SHA256SUMS

# Debian and Go have the same names for these architectures.
dist-%: release = mknet-$(VERSION:v%=%)-linux-$*
dist-%:
	@mkdir -p bin/dist
	@rm -rf bin/mknet-*-$* bin/dist/*-$*.*
	$(MAKE) build GOARCH=$* BIN=bin/$(release)/bin
	scripts/archive.sh bin/$(release)
	tar -C bin --owner=0 --group=0 -czf bin/dist/$(release).tar.gz $(release)
	scripts/deb.sh bin/$(release) $(VERSION) $* bin/dist/$(release).deb

try-deb: deb ## install, upgrade, remove and purge the package on a minimal Debian while a pod runs
	scripts/fresh.sh scripts/try-deb.sh

SUITE ?= trixie

systemd: setup dist-amd64 ## try the package in a QEMU guest with systemd; SUITE=bookworm takes Debian 12
	@scripts/setup.sh tests/real/systemd/packages.txt
	@tests/real/systemd/image.sh $(SUITE) bin/systemd/$(SUITE)
	@tests/real/systemd/run.sh bin/systemd/$(SUITE) bin/dist/*-amd64.deb

image: build reference ## build mknetd's image for Kubernetes, bin/mknet.tar (OCI)
	@scripts/setup.sh
	scripts/image.sh bin/mknet.tar

manifest: ## generate deploy/mknet.yaml from the Helm chart
	text=$$(scripts/manifest.sh); echo "$$text" > deploy/mknet.yaml

pictures: ## draw docs/pictures/*.svg from the texts beside them
	@scripts/setup.sh scripts/picture-packages.txt
	scripts/pictures.sh

clean: ## remove all built files
	rm -rf bin
