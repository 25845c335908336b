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
NATIVE := demo lint test integration race build-tests build-integration build-gate sweep crash fuzz faults upgrade \
	runtimes callers clusters vm twokernel jobs kernels strict arm64
$(NATIVE): export GOFLAGS := $(OWN_GOFLAGS) "-toolexec=env GOGC=400 GOMEMLIMIT=1GiB"
$(NATIVE): export GOOS := linux
$(NATIVE): export GOARCH := $(call go_env,GOHOSTARCH)
$(NATIVE): export GOAMD64 := v1

VERSION ?= $(shell scripts/version.sh)
export VERSION := $(VERSION)
GOBUILD := go build -trimpath -ldflags '-s -w -X mknet/internal/version.Version=$(VERSION)'
BIN     := bin

# No target is a file, except bin/other/mknetd.
.PHONY: $(shell sed -nE 's/^([a-z][a-z0-9-]*):.*/\1/p' Makefile)

help:
	@sed -nE 's/^##@ //p; s/^([a-z-]+):.*## /  \1\t/p' Makefile | expand -t 15

##@ Use mknet

demo: ## run a job in a second kernel, and show the steps; KVM=no emulates
	@scripts/demo/make.sh

build: ## build the four programs into bin/
	@mkdir -p $(BIN)
	$(GOBUILD) -o $(BIN)/ ./mk-cni ./mknetd ./mk-agent
	$(GOBUILD) -o $(BIN)/mk-shim ./shim

install: build ## install and start mknet; takes DESTDIR and PREFIX
	deploy/install.sh

uninstall: ## remove mknet from this machine, with its configuration
	deploy/uninstall.sh

deb: dist-$(call go_env,GOARCH) ## make the Debian package for this machine, in bin/dist

image: build reference ## make the OCI image for Kubernetes, bin/mknet.tar
	@scripts/setup.sh
	scripts/image.sh bin/mknet.tar

dist: dist-amd64 dist-arm64 ## make archives and packages for amd64 and arm64, in bin/dist
	cd bin/dist && sha256sum *.tar.gz *.deb > SHA256SUMS
	@scripts/go-faults.sh

bench: setup build ## run the benchmarks; ONLY=pump picks some
	@tests/bench/make.sh $(ONLY)

clean: ## remove all built files
	rm -rf bin

##@ Check each change

lint: setup ## check formatting, style, vet, staticcheck and imports
	scripts/long-lines.sh
	scripts/golangci-lint.sh fmt --diff mk-cni mknetd mk-agent shim spec internal scripts tests
	scripts/golangci-lint.sh run
	for script in {scripts,scripts/demo,deploy,tests,tests/*,tests/*/*,tests/*/*/*}/*.sh deploy/kubectl-mknet deploy/debian/p* .ci/*; do \
		[ ! -e $$script ] || bash -n $$script; done

test: ## run the unit tests, and one real pass through each part
	@tests/test.sh

integration: build-integration ## test a whole node and the manual; ONLY=DIR picks some
	@tests/run.sh integration $(ONLY)

race: build-tests ## run the core's unit tests with the race detector
	@tests/race.sh

##@ Check a release

release: ## run all tests, and then make dist; PARTS=vm picks some
	@scripts/release.sh

# The other parts of the gate. CONTRIBUTING.md says what each one checks.

sweep: build-integration
	@tests/run.sh sweep

crash: build-tests
	@TEST_LIMIT=$${TEST_LIMIT:-6h} tests/run.sh crash

fuzz: setup
	@scripts/fuzz.sh $${MKNET_STORIES:-3}s

faults: build-integration
	go run ./tests/slow/faults -only "$(ONLY)" -most $${MKNET_STORIES:-2}
	$(if $(ONLY),,tests/run.sh faults)

upgrade: setup build build-crash reference
	@tests/slow/upgrade/make.sh

runtimes: setup build reference engines
	@tests/real/callers/make.sh $@
	$(MAKE) kubernetes ONLY=smoke

callers: build-integration engines
	@tests/real/callers/make.sh $@

clusters:
	$(MAKE) kubernetes ONLY="$$(. tests/real/kubernetes/env.sh && echo $$gate_parts)"

vm twokernel jobs kernels strict: setup build-demo reference
	@tests/real/twokernel/make.sh $@

arm64: setup build dist-arm64
	@tests/real/arm64/make.sh

package: deb
	SUITES=trixie AS=root scripts/fresh.sh 'make demo'
	SUITES=bookworm AS=root scripts/fresh.sh scripts/try-deb.sh

# Single rigs of the targets above.

docker: build reference engines
	@tests/real/callers/make.sh $@

kubernetes: setup reference
	@scripts/setup.sh tests/real/kubernetes/packages.txt
	tests/real/kubernetes/build.sh $(ONLY)
	@tests/real/kubernetes/test.sh $(ONLY)

SUITE ?= trixie

systemd: setup deb
	@scripts/setup.sh tests/real/systemd/packages.txt
	@tests/real/systemd/image.sh $(SUITE) bin/systemd/$(SUITE)
	@tests/real/systemd/run.sh bin/systemd/$(SUITE) bin/dist/*-amd64.deb $(ONLY)

# Checks that need micromamba or the internet.

lint-ci:
	dir=$$(scripts/conda.sh actionlint=1.7.12); "$$dir/actionlint"
	dir=$$(scripts/conda.sh ruff=0.16.9); "$$dir/ruff" check --no-cache --select E,F,B --line-length 120 tests
	dir=$$(scripts/conda.sh mypy=2.3.0); "$$dir/mypy" --strict --cache-dir /dev/null tests/lab/kerf/harness.py

vulncheck:
	@scripts/vulncheck.sh

# Generated files, which are committed.

generate: bpf-tools
	go generate ./mknetd/internal/kernel/datapath/bpf

manifest:
	text=$$(scripts/manifest.sh); echo "$$text" > deploy/mknet.yaml

pictures:
	@scripts/setup.sh scripts/picture-packages.txt
	scripts/pictures.sh

# What the other targets install and build.

setup:
	@scripts/setup.sh

bpf-tools:
	@scripts/clang.sh

engines: setup
	@tests/real/callers/engines/fetch.sh

reference:
	go build -C tests/real/callers/reference -trimpath -o ../../../../bin/ $(or $(PLUGINS),tool)

build-demo: build
	@go build -trimpath -ldflags '-s -w' -o bin/tools/ github.com/containernetworking/cni/cnitool ./scripts/demo

# It waits for build, because make -j would compile their common packages twice.
build-crash: build
	@mkdir -p bin/crashpoints
	$(GOBUILD) -tags crashpoints -o bin/crashpoints/ ./mk-cni ./mknetd ./mk-agent
	$(GOBUILD) -tags crashpoints -o bin/crashpoints/mk-shim ./shim

build-tests: setup bpf-tools build-demo build-crash reference
	@go tool -n bpf2go >/dev/null

build-integration: build-tests bin/other/mknetd
	@scripts/setup.sh tests/node/cli/packages.txt $(if $(MKNET_KERF),tests/lab/kerf/packages.txt)

build-gate: build-integration engines
	@tests/slow/upgrade/build.sh
	@scripts/setup.sh tests/real/twokernel/build-packages.txt
	@scripts/child-tools.sh minimal

# A build with another layout of the policy maps, for the test that changes between builds.
bin/other/mknetd: $(shell find internal mknetd spec shim/tun go.mod -type f) | bpf-tools
	@rm -rf bin/other && mkdir -p bin/other/src
	@cp -r go.mod go.sum internal spec mknetd shim bin/other/src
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
