#!/usr/bin/env bash
# The steps of the targets that boot real kernels: see README.md.
#
# usage: make.sh TARGET
. "$(dirname "$0")/../../lab/rig.sh"
here=tests/real/twokernel
job_tests='^Test(JobsUnder|JobsOnTwoCPUs|FaultsOfAJob|SandboxOfAChild|CommandOnTheConsole|Stops|MemoryOfAJob|FilesOn|FilesIn)'
# These run on each kernel: `make vm` has Linux 6.1, and `make kernels` the newest.
child_tests='^Test(StartAChild|CheckOfThePreset|FilesOf|RootOf)'
nic_tests='^Test(ChildWithANIC|CheckOfANIC|NICOfTheManual)$'
short_strict='sockets|hiding'

# Each test has a virtual machine, which needs a core.
in_guests() { limit=1h go_test -tags twokernel -parallel "$(nproc)" "./$here" "$@"; }

# nested_host makes the files of a host with Linux 6.1, and with QEMU inside.
nested_host() {
	scripts/child-tools.sh 6.1
	$here/image.sh bin bin/twokernel
	$here/nested-image.sh bin/twokernel
}

vm() {
	nested_host
	$here/on-kernel.sh 6.1 "$PWD/bin/mknetd" verifier-check
	scripts/setup.sh <(echo 'squid squid')
	go test -c -vet=off -ldflags=-s -o bin/tools/hostnames.test ./tests/node/hostnames
	env -C tests/node/hostnames "$PWD/$here/on-kernel.sh" 6.1 "$PWD/bin/tools/hostnames.test" -test.run TestEachKind/veth
	go test -c -vet=off -ldflags=-s -o bin/tools/fastpath.test ./tests/node/fastpath
	env -C tests/node/fastpath "$PWD/$here/on-kernel.sh" 6.1 "$PWD/bin/tools/fastpath.test" \
		-test.run TestShortLife -test.timeout 30m
	children 6.1
	in_guests -run "$nic_tests" -images kernels/6.1
	strict_tests 6.1 -test.run "TestRunOnADesktop/strict.*($short_strict)"
	scripts/child-tools.sh 6.1-generic
	in_guests -run '^TestScriptsOfTheManual$' -images kernels/6.1-generic
	$here/dialler-image.sh bin bin/twokernel
	in_guests -run '^Test(VhostVsock|HostsVsockListeners)$'
}

twokernel() {
	nested_host
	tests/slow/upgrade/build.sh
	in_guests -skip "$job_tests|$child_tests|$nic_tests|^Test(VhostVsock|HostsVsockListeners|ScriptsOfTheManual|ChildOnArm64)$"

	$here/image.sh bin bin/kernels/newest newest
	$here/nested-image.sh bin/kernels/newest
	$here/dialler-image.sh bin bin/kernels/newest
	in_guests -run 'TestHostsVsockListeners|TestOneLineOnVhostVsock' -images kernels/newest

	for stage in kernels hvsock; do limit=40m go_test -run TestChecks ./scripts/demo -stage $stage; done
	$here/guest-image.sh bin/twokernel
	GUEST=$PWD/bin/twokernel go_test -tags twokernel -run TestQEMU ./tests/node/lifecycle
	GUEST=$PWD/bin/twokernel go_test -tags twokernel -run TestPages/micro-vms ./tests/node/docs
}

job_table() { # KERNEL...
	scripts/setup.sh $here/job-packages.txt
	for kernel; do
		scripts/child-tools.sh "$kernel"
		in_guests -run "$job_tests" -images "kernels/$kernel"
	done
}

# workdays takes the kernel that Debian has beside this machine's virtiofsd.
workdays() {
	local kernel=6.1
	scripts/child-tools.sh
	[ ! -x /usr/libexec/virtiofsd ] || kernel=6.12
	scripts/child-tools.sh $kernel
	limit=1h go_test -tags twokernel -run TestChildrenLoseNoWork ./tests/node/cli -child-kernel $kernel -patience 30m
}

children() { # KERNEL...
	scripts/setup.sh $here/job-packages.txt
	for kernel; do
		scripts/child-tools.sh "$kernel"
		in_guests -run "$child_tests|^TestJobsUnderRunChild$" -few-jobs -images "kernels/$kernel"
	done
}

# near_misses runs the eBPF programs' tests of edges, and those of a container's rules, on the oldest kernel.
near_misses() {
	scripts/child-tools.sh 6.1
	go test -c -vet=off -ldflags=-s -o bin/tools/datapath.test ./mknetd/internal/kernel/datapath
	env -C mknetd/internal/kernel/datapath "$PWD/$here/on-kernel.sh" 6.1 "$PWD/bin/tools/datapath.test" \
		-test.run NearMiss -test.timeout 30m
	go test -c -vet=off -ldflags=-s -o bin/tools/foreign.test ./mknetd/internal/kernel/foreign
	"$here/on-kernel.sh" 6.1 "$PWD/bin/tools/foreign.test" -test.run Test
}

hosts() { # KERNEL...
	local kernels=("$@")
	scripts/child-tools.sh
	[[ " ${kernels[*]} " != *" 6.1 "* ]] || near_misses
	[[ " ${kernels[*]} " != *" minimal "* ]] || scripts/setup.sh $here/packages.txt $here/build-packages.txt
	go test -c -vet=off -ldflags=-s -o bin/tools/hostile.test ./tests/node/hostile
	go test -c -vet=off -ldflags=-s -o bin/tools/cluster.test ./mknetd/internal/optional/cluster
	go test -c -vet=off -ldflags=-s -tags twokernel -o bin/tools/kernels.test ./scripts/demo
	for kernel in "${kernels[@]}"; do $here/image.sh bin "bin/kernels/$kernel" "$kernel"; done
	printf '%s\n' "${kernels[@]}" | xargs -P "$(nproc)" -I {} bash -c \
		'out=$(bin/tools/kernels.test -test.run TestKernel -test.timeout 90m -images kernels/{} 2>&1); status=$?; echo "kernel {}: $out"; exit $status'
}

# strict_tests KERNEL FLAG... runs tests of tests/node/cli in a guest.
strict_tests() {
	scripts/child-tools.sh "$1"
	go test -c -vet=off -ldflags=-s -tags twokernel -o bin/tools/cli.test ./tests/node/cli
	(cd tests/node/cli && ../../../$here/on-kernel.sh "$1" ../../../bin/tools/cli.test -test.timeout 4h -patience 30m "${@:2}")
}

# strict runs compilers and browsers on the host, because only Landlock depends on the kernel.
strict() { # KERNEL...
	scripts/setup.sh tests/node/cli/packages.txt $here/tool-packages.txt
	npm install --silent --global --prefix bin/codex @openai/codex@0.177.4
	limit=30m go_test -tags twokernel -run 'TestRecipeOfTheCodingAgent|TestBuildsInStrictMode' ./tests/node/cli \
		-codex "$PWD/bin/codex" -all-tools
	for kernel; do strict_tests "$kernel" -test.run "TestRunOnADesktop/strict.*($short_strict)"; done
}

# shellcheck disable=SC2086 # KERNELS has several words
case $1 in
vm) vm ;;
twokernel) twokernel ;;
jobs)
	job_table ${KERNELS:-6.1}
	workdays
	;;
kernels)
	children newest
	hosts ${KERNELS:-newest minimal}
	;;
strict) strict ${KERNELS:-} ;;
esac
