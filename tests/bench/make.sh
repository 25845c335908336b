#!/usr/bin/env bash
# The steps of `make bench`.
#
# usage: make.sh [PART...]    default: all
. "$(dirname "$0")/../lab/rig.sh"

# tables prints the tables of a package's benchmarks, without Go's own figures.
tables() { go test -run '^$' -bench "$1" -benchtime 1x "$2" | grep -v ' ns/op'; }

bench_job() {
	scripts/child-tools.sh 6.1
	scripts/virtme-ng.sh
	read -ra flags <<<"${BENCH_FLAGS:-}"
	go run ./tests/bench job -idle 2m "${flags[@]}"
}

# get_peers may fail, because the benchmarks name the peers that are missing.
get_peers() {
	CGO_ENABLED=0 go build -C tests/bench/peers -ldflags -s -o "$PWD/bin/peers/" tool || true
	tests/bench/pasta.sh || true
}

# compare runs a benchmark that also measures the fast path.
compare() {
	read -ra flags <<<"${BENCH_FLAGS:-}"
	go run ./tests/bench "$@" -setting 'fastPath: true' "${flags[@]}"
}

bench_vm() {
	make -s build-demo
	scripts/child-tools.sh 6.1
	tests/real/twokernel/image.sh bin bin/kernels/6.1
	get_peers
	compare vm -seconds 0.5 -rounds 15
}

bench_pump() {
	get_peers
	compare pump -seconds 0.4 -rounds 15
}

bench_children() {
	go run ./tests/bench children -idle 2m
	go run ./tests/bench children -idle 2m -children 1000
}

bench_pods() {
	make -s reference
	compare pods -seconds 0.6
}

bench_policy() {
	scripts/setup.sh tests/bench/packages.txt
	tables '^Benchmark(Policy|Trace)$' ./mknetd/internal/kernel/datapath
	tables '^BenchmarkPacket$' ./mknetd/internal/kernel/firewall
	go run ./tests/bench policy -rounds 15
}

bench_node() {
	make -s reference engines
	scripts/setup.sh tests/bench/packages.txt
	read -ra flags <<<"${BENCH_FLAGS:-}"
	go run ./tests/bench node "${flags[@]}"
}

bench_sandbox() {
	make -s bin/other/mknetd
	scripts/setup.sh tests/bench/sandbox/packages.txt
	go run ./tests/bench/sandbox
}

bench_proxy() {
	scripts/setup.sh tests/node/cli/packages.txt
	go_test -v -run '^TestCost(BehindAProxy|OfTheMemoryQuota)$' ./tests/node/hostnames
}

# `make integration` has the short form of this part, and of the next.
bench_floods() {
	make -s build-tests
	limit=1h MKNET_FLOODS=1 go_test -v -p 1 -parallel 1 -run '^Test(Floods|HostileGuest|HonestClients)$' \
		./tests/slow/attack ./tests/node/hostile | grep -Ev '^ *(=== |--- PASS)'
}

bench_load() {
	make -s build-tests
	limit=1h MKNET_LOAD=1 go_test -v -parallel "${LOAD_HOSTS:-2}" ./tests/slow/load
	go test -run '^$' -bench NewFlow -benchtime 1x ./tests/slow/load
}

bench_kubernetes() { make kubernetes ONLY="load life"; }

bench_cluster() {
	go test -run '^$' -bench '^BenchmarkCluster$' -benchtime 1x -count 3 -timeout 30m ./mknetd/internal/optional/cluster
	go_test -v -run '^TestAllowListChangesSoon$' ./mknetd/internal/optional/cluster
}

parts=(vm pump children pods policy node sandbox proxy job cluster floods load kubernetes)
for part; do
	[[ " ${parts[*]} " == *" $part "* ]] || { echo "bench: there is no part $part; use: ${parts[*]}" >&2; exit 2; }
done
[ $# -gt 0 ] || set -- "${parts[@]}"
LC_ALL=C lscpu | sed -n 's/^Model name: */CPU: /p'
for part; do "bench_$part"; done
