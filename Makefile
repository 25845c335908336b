# mknet. `make help` lists the targets. A long rig has its steps in its own folder.

SHELL       := bash
.SHELLFLAGS := -euo pipefail -c
export CGO_ENABLED := 0
export PATH := $(PATH):/usr/sbin:/sbin:/usr/local/go/bin:$(CURDIR)/bin/clang
export GO111MODULE := on
export GOWORK := off
go_env = $(shell cd / && PATH=$$PATH:/usr/local/go/bin go env $(1) 2>/dev/null)
# With equal flags, programs, tests and tools share their compiled packages. The linker would only strip their DWARF.
# Go's stamp of the commit fails in another user's clone, and VERSION has the commit.
OWN_GOFLAGS := -buildvcs=false -trimpath -gcflags=all=-dwarf=false
export GOFLAGS := $(call go_env,GOFLAGS) $(OWN_GOFLAGS)

# These targets run their programs on this machine, so Go's settings for other projects must not apply.
# The compiler trades memory for time. A plain GOGC would also change the programs under test.
NATIVE := demo test test-node test-pages test-slow
$(NATIVE): export GOFLAGS := $(OWN_GOFLAGS) "-toolexec=env GOGC=400 GOMEMLIMIT=1GiB"
$(NATIVE): export GOOS := linux
$(NATIVE): export GOARCH := $(call go_env,GOHOSTARCH)
$(NATIVE): export GOAMD64 := v1

VERSION ?= $(shell scripts/version.sh)
export VERSION := $(VERSION)
GOBUILD := go build -trimpath -ldflags '-s -w -X mknet/spec/version.Version=$(VERSION)'
BIN     := bin

# No target is a file, except bin/other/mknetd.
.PHONY: $(shell sed -nE 's/^([a-z][a-z0-9-]*):.*/\1/p' Makefile)

help:
	@sed -nE 's/^##@ (.*)/\n\1/p; s/^([a-z-]+):.*## /  \1\t/p' Makefile | expand -t 18

##@ Common targets

build: ## build the four programs into bin/
	@mkdir -p $(BIN)
	$(GOBUILD) -o $(BIN)/ ./mk-cni ./mknetd ./mk-agent
	$(GOBUILD) -o $(BIN)/mk-shim ./shim

demo: ## run a job in a second kernel, and show the steps behind it; KVM=no emulates
	@scripts/demo/make.sh

test: ## run the tests beside the packages, the data path's guards, and one real pass through each part
	@tests/test.sh

test-node: build-tests ## test each feature and failure of a whole node, and the installation
	@tests/run.sh test-node

test-pages: build-tests ## run the manual's commands, and compare its links and tables with the code
	@tests/run.sh test-pages

test-slow: build-slow-tests ## run the tests that are marked as slow: datapath, cluster, floods, conformance
	@tests/run.sh test-slow

lint: setup ## check formatting, style, vet, staticcheck and imports
	go run ./scripts/style
	scripts/golangci-lint.sh fmt --diff mk-cni mknetd mk-agent shim spec internal scripts tests
	scripts/golangci-lint.sh run
	for script in {scripts,scripts/demo,deploy,tests,tests/*,tests/*/*,tests/*/*/*}/*.sh deploy/kubectl-mknet deploy/debian/p* .ci/*; do \
		[ ! -e $$script ] || bash -n $$script; done

generate: bpf-tools ## compile the eBPF programs; their objects are committed
	go generate ./mknetd/internal/kernel/datapath/bpf

install: build ## install and start mknet; you can set DESTDIR and PREFIX
	deploy/install.sh
	@scripts/go-faults.sh

uninstall: ## remove mknet from this machine, with its configuration
	deploy/uninstall.sh

deb: dist-$(call go_env,GOARCH) ## make the Debian package for this machine, in bin/dist

image: build reference ## make mknetd's image for Kubernetes, bin/mknet.tar (OCI)
	@scripts/setup.sh
	scripts/image.sh bin/mknet.tar
	@scripts/go-faults.sh

bench: bench-pump bench-vsock bench-vm bench-children bench-pods bench-policy bench-node bench-sandbox bench-job bench-cluster ## run every benchmark

clean: ## remove all built files
	rm -rf bin

##@ Long tests on this kernel

build-tests: setup bpf-tools build-demo build-crash reference ## only install and build all that the tests need
	@go tool -n bpf2go >/dev/null

race: race-unit race-node ## both runs with the race detector

race-core: build-tests ## the tests of engine, shim, agent and jobs with the race detector
	@CGO_ENABLED=1 tests/run.sh test,test-node mknetd/internal/{engine,records,ipam,kernel/batch} shim mk-agent internal/{job,link,linux,wakeup} -- -race

race-unit: build-tests ## the tests beside all programs' packages with the race detector
	@CGO_ENABLED=1 tests/run.sh $${RACE_TESTS:-test,test-node} mk-cni mknetd mk-agent shim spec internal -- -race

race-node: build-tests $(if $(filter test-slow,$(RACE_TESTS)),build-slow-tests) ## tests/node against programs that have the race detector
	@tests/node/race.sh

faults: build-tests ## plant faults in a copy of the source, and demand that a test notices each; ONLY=TEXT picks some
	@go run ./tests/slow/faults -only '$(ONLY)'

check-bugs: build-tests ## plant bugs in a copy of the source, and demand that mknetd child check finds each
	@tests/run.sh check-bugs

mutants: build-tests ## change a sample of the core's operators and constants, and list those that no test notices; SEED=7
	@go run ./tests/slow/mutants -seed $(or $(SEED),1)

sweep: build-tests ## restart mknetd for each failing netlink request, changed key and step of encryption; stop jobs in each way
	@tests/run.sh sweep

crash: build-tests ## kill the programs at every visit of every crash point; with CHURN=10000 or 1h at random
	@tests/slow/crash/make.sh all

crash-short: build-tests ## kill the programs once at each crash point
	@tests/slow/crash/make.sh short

compat: setup build build-crash reference ## upgrade a live node from each release, go back, and compare behaviour, flags, routes and Go API
	@tests/slow/compat/make.sh

daily: build-tests ## play everyday situations on the plugin ptp and on each kind of mknet network
	@tests/slow/daily/make.sh

attack: build-tests ## attack a node from a pod, a child and a caller, and print the effect on others
	@tests/slow/attack/make.sh

load: setup build ## play heavy users: 50,000 connections, 5,000 queries a second, the cost of a new flow
	@tests/slow/load/make.sh

multikernel: setup build ## run mk-shim and mk-agent on a model of Multikernel Linux's vsock, with eight busy children
	@tests/slow/multikernel/make.sh

fuzz: setup ## run every fuzz target for FUZZTIME
	@scripts/fuzz.sh $(or $(FUZZTIME),30s)

##@ Tests with other programs

readme: setup build ## follow the README from the installation to its end, in a private host
	@tests/real/callers/make.sh $@

fresh: ## run the README's first commands on a new Debian 12 and 13: as root, in a container and as a user
	@scripts/fresh.sh

fresh-demo: ## run only the demo, as root on a new Debian 13
	@SUITES=trixie AS=root scripts/fresh.sh 'make demo KVM=no'

try-deb: deb ## install, upgrade, remove and purge the package on a minimal Debian while a pod runs
	SUITES=bookworm AS=root scripts/fresh.sh scripts/try-deb.sh

docker: build reference engines ## confine a container of Docker 28, Compose and podman 5, and take a short walk
	@tests/real/callers/make.sh $@

walk: build reference engines ## play random operations on mknet and on bridges; ENGINE=docker SEED=7 STEPS=40 repeats a walk
	@tests/real/callers/make.sh $@

callers: setup build reference containerd2 engines ## test real CNI callers, and mknetd beside Docker, podman, firewalld and kube-proxy
	@tests/real/callers/make.sh $@

kubernetes: setup reference ## test mknet in a real Kubernetes cluster; ONLY=smoke runs one part, see its README
	@scripts/setup.sh tests/real/kubernetes/packages.txt
	tests/real/kubernetes/build.sh $(ONLY)
	@tests/real/kubernetes/test.sh $(ONLY)

browsers: setup build ## run Node and Chromium under a tls rule
	@tests/slow/browsers/make.sh

alerts: ## test deploy/alerts.yaml with promtool
	@tests/real/alerts/make.sh

##@ Tests on other kernels, in QEMU

jobs: setup build ## run one table of jobs under run, run --child and child run --exec, on Linux 6.1 and the newest kernel
	@tests/real/twokernel/make.sh $@

child-workdays: setup build ## let two real children and their user work in one home, and look for lost data
	@tests/real/twokernel/make.sh $@

twokernel: setup build-demo ## run docs/child-kernels.md and the demo over AF_VSOCK; boot and clone a guest on a TAP
	@tests/real/twokernel/make.sh $@

kernels-child: setup build ## boot each of Debian's kernels as a child, with a few jobs
	@tests/real/twokernel/make.sh $@

kernels: kernels-child kernels-host ## both targets for Debian's kernels

kernels-host: setup build-demo ## run a pod, a guest and a child on Debian's kernels; KERNELS=minimal builds one without BTF
	@tests/real/twokernel/make.sh $@

strict-short: setup build ## test the sockets and hidden files of run --strict on Linux 6.1
	@tests/real/twokernel/make.sh $@

strict: setup build ## run all tests of run --strict, and ten real tools, on Debian's kernels; run a coding agent
	@tests/real/twokernel/make.sh $@

SUITE ?= trixie

systemd: setup dist-amd64 ## try the package in a guest with systemd; SUITE=bookworm takes Debian 12
	@scripts/setup.sh tests/real/systemd/packages.txt
	@tests/real/systemd/image.sh $(SUITE) bin/systemd/$(SUITE)
	@tests/real/systemd/run.sh bin/systemd/$(SUITE) bin/dist/*-amd64.deb

##@ Benchmarks; BENCH_OUT=DIR writes their results as JSON

bench-job: setup build ## run --child beside the same QEMU and virtme-ng, and the streams of a job
	@tests/bench/make.sh job

bench-pump: setup build ## the packet pump and other programs
	@tests/bench/make.sh pump

bench-vsock: setup build-demo ## the pump and other programs on AF_VSOCK, in QEMU
	@tests/bench/make.sh vsock

bench-vm: setup build ## the work of one QEMU guest on a TAP, on passt, and as a child
	@tests/bench/make.sh vm

bench-children: setup build ## the memory and idle CPU of 100 and of 1,000 connected children
	@tests/bench/make.sh children

bench-pods: setup build reference ## the traffic between two pods, with plain routing, ptp and bridge
	@tests/bench/make.sh pods

bench-policy: setup build ## the cost of policies, iptables and nft
	@tests/bench/make.sh policy

bench-node: setup build reference engines ## ADD, DEL and a TAP beside ptp, a container beside Docker's bridge, and full nodes
	@tests/bench/make.sh node

bench-sandbox: setup bpf-tools build bin/other/mknetd ## rules by name, tls beside proxies, policy set and flow records
	@tests/bench/make.sh sandbox

bench-cluster: setup build ## the memory and CPU of mknetd in a model of a large cluster
	@tests/bench/make.sh cluster

##@ Releases and generated files

release: ## make dist, if each step of the gate has passed; it names the others
	@.ci/status
	@scripts/vulncheck.sh --if-online
	$(MAKE) dist

dist: dist-amd64 dist-arm64 ## archives and Debian packages for amd64 and arm64, with SHA256SUMS, in bin/dist
	cd bin/dist && sha256sum *.tar.gz *.deb > SHA256SUMS

vulncheck: ## look for known vulnerabilities in the code that the programs call; needs the internet
	@scripts/vulncheck.sh

lint-ci: ## check the workflow for GitHub Actions, and the tests in Python; needs micromamba
	dir=$$(scripts/conda.sh actionlint=1.7.12); "$$dir/actionlint"
	dir=$$(scripts/conda.sh ruff=0.16.9); "$$dir/ruff" check --no-cache --select E,F,B --line-length 120 tests

conformance: setup build reference ## check mk-cni, ptp and bridge against CNI 1.1.0; writes spec/conformance.md
	@tests/slow/conformance/make.sh

manifest: ## generate deploy/mknet.yaml from the Helm chart
	text=$$(scripts/manifest.sh); echo "$$text" > deploy/mknet.yaml

pictures: ## draw docs/pictures/*.svg from the texts beside them
	@scripts/setup.sh scripts/picture-packages.txt
	scripts/pictures.sh

# The parts of other targets.

setup:
	@scripts/setup.sh

bpf-tools:
	@scripts/clang.sh

engines: setup
	@tests/real/callers/engines/fetch.sh

containerd2:
	@tests/real/callers/make.sh $@

reference:
	go build -C tests/real/callers/reference -trimpath -o ../../../../bin/ $(or $(PLUGINS),tool)

build-demo: build
	@go build -trimpath -ldflags '-s -w' -o bin/tools/ github.com/containernetworking/cni/cnitool ./scripts/demo

build-crash:
	@mkdir -p bin/crashpoints
	$(GOBUILD) -tags crashpoints -o bin/crashpoints/ ./mk-cni ./mknetd ./mk-agent
	$(GOBUILD) -tags crashpoints -o bin/crashpoints/mk-shim ./shim

build-slow-tests: build-tests bin/other/mknetd
	@scripts/setup.sh tests/node/cli/packages.txt

# A build with another layout of the policy maps, for the test that changes between builds.
bin/other/mknetd: $(shell find internal mknetd mk-cni spec shim/tun go.mod -type f) | bpf-tools
	@rm -rf bin/other && mkdir -p bin/other/src
	@cp -r go.mod go.sum internal spec mknetd mk-cni shim bin/other/src
	@sed -i 's/^\t__u32 back;/\t__u32 other[2];\n&/' bin/other/src/mknetd/internal/kernel/datapath/bpf/policy_maps.h
	@go generate -C bin/other/src ./mknetd/internal/kernel/datapath/bpf
	go build -C bin/other/src -trimpath -o .. ./mknetd
	@rm -r bin/other/src

# Debian and Go have the same names for these architectures.
dist-%: tree = mknet-$(VERSION:v%=%)-linux-$*
dist-%:
	@mkdir -p bin/dist
	@rm -rf bin/mknet-*-$* bin/dist/*-$*.*
	$(MAKE) build GOARCH=$* BIN=bin/$(tree)/bin
	scripts/archive.sh bin/$(tree)
	tar -C bin --owner=0 --group=0 -czf bin/dist/$(tree).tar.gz $(tree)
	scripts/deb.sh bin/$(tree) $(VERSION) $* bin/dist/$(tree).deb
	@scripts/go-faults.sh
