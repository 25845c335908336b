#!/usr/bin/env bash
# The steps of `make runtimes`, `docker` and `callers`.
#
# usage: make.sh TARGET|containerd2
. "$(dirname "$0")/../../lab/rig.sh"

engine_tests() { go_test -tags callers ./tests/real/callers/engines "$@"; }

containerd=(github.com/containerd/containerd/v2/cmd/{containerd,containerd-shim-runc-v2,ctr})

# Neither Debian 12 nor conda-forge has containerd 2. With GOGC, the compiler trades memory for time.
build_containerd() {
	GOGC=400 go build -C tests/real/callers/containerd2 -tags 'no_btrfs no_devmapper no_zfs' -ldflags -s \
		-o "$PWD/bin/containerd2/" "$@"
}

# The Dev Containers CLI has no dependencies, but needs a newer Node than Debian's.
install_devcontainer() {
	local dir
	dir=$(scripts/conda.sh nodejs=26)
	PATH=$dir:$PATH npm install --silent --ignore-scripts --no-audit --prefix bin/devcontainer @devcontainers/cli@0.92.0
	ln -sf "$dir/node" bin/devcontainer/node_modules/.bin/
}

case $1 in
containerd2)
	build_containerd "${containerd[@]}"
	;;
runtimes)
	scripts/setup.sh <(printf '%s\n' 'containerd containerd' 'runc runc' containernetworking-plugins)
	go_test -tags callers -run TestReadme ./tests/real/callers
	;&
docker)
	engine_tests -run TestShort
	limit=4h engine_tests -run "(?i)^TestWalkWith${ENGINE:-}" -seed "${MKNET_SEED:-0}" -steps "${MKNET_STORIES:-40}"
	;;
callers)
	limit=20m
	scripts/setup.sh tests/{real/callers,real/alerts,slow/browsers}/packages.txt
	go_test -tags daily ./tests/slow/daily ./tests/slow/browsers ./tests/real/alerts
	install_devcontainer
	build_containerd "${containerd[@]}" github.com/containerd/nerdctl/v2/cmd/nerdctl
	go build -C tests/real/callers/programs -o "$PWD/bin/callers/" . tool
	dir=$(scripts/conda.sh kubernetes-server=1.34)
	ln -sf "$dir/kube-proxy" bin/callers/
	dir=$(scripts/conda.sh nomad=1.11)
	ln -sf "$dir/nomad" bin/callers/
	go run ./tests/real/callers
	go_test -tags callers -v -skip TestReadme ./tests/real/callers
	engine_tests -skip '^Test(Short|WalkWith)'
	;;
esac
