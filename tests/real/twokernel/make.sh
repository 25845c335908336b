#!/usr/bin/env bash
# The steps of `make twokernel`, `jobs`, `child-workdays`, `kernels-child`, `kernels-host`, `strict-short` and `strict`.
#
# usage: make.sh TARGET
. "$(dirname "$0")/../../lab/rig.sh"
here=tests/real/twokernel
read -ra kernels <<<"${KERNELS:-6.1 6.12 newest}"
job_tests='^Test(JobsUnder|JobsOnTwoCPUs|FaultsOfAJob|SandboxOfAChild|CommandOnTheConsole|Stops|Files|RootOf|MemoryOfAJob)'

# Each test has a virtual machine, which needs a core.
in_guests() { limit=1h go_test -tags twokernel -parallel "$(nproc)" "./$here" "$@"; }

twokernel() {
	scripts/child-tools.sh 6.1
	tests/slow/compat/build.sh
	$here/image.sh bin bin/twokernel
	$here/nested-image.sh bin/twokernel
	$here/dialler-image.sh bin bin/twokernel
	in_guests -skip "$job_tests"

	$here/image.sh bin bin/kernels/newest newest
	$here/nested-image.sh bin/kernels/newest
	$here/dialler-image.sh bin bin/kernels/newest
	in_guests -run 'TestHostsVsockListeners|TestOneLineOnVhostVsock' -images kernels/newest

	for stage in kernels hvsock; do limit=40m go_test -run TestChecks ./scripts/demo -stage $stage; done
	$here/guest-image.sh bin/twokernel
	GUEST=$PWD/bin/twokernel go_test -tags twokernel -run TestQEMU ./tests/node/lifecycle
	GUEST=$PWD/bin/twokernel go_test -tags twokernel -run TestPages/micro-vms ./tests/node/docs
	bin/tools/demo kernels
}

job_table() {
	local skip='^$'
	scripts/setup.sh $here/job-packages.txt
	for kernel in ${KERNELS:-6.1 newest}; do
		scripts/child-tools.sh "$kernel"
		in_guests -run "$job_tests" -skip "$skip" -images "kernels/$kernel"
		skip='^TestJobsUnderRun$' # it boots no kernel, so once is enough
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

children() {
	scripts/setup.sh $here/job-packages.txt
	for kernel in "${kernels[@]}"; do
		[ "$kernel" != minimal ] || continue # it has no virtiofs
		scripts/child-tools.sh "$kernel"
		in_guests -run 'TestStartAChild|TestJobsUnderRunChild|TestCheckOfThePreset|TestFilesOfJob|TestRootOf' \
			-few-jobs -images "kernels/$kernel"
	done
}

# near_misses runs the eBPF programs' tests of edges on the oldest kernel.
near_misses() {
	scripts/child-tools.sh 6.1
	go test -c -vet=off -ldflags=-s -o bin/tools/datapath.test ./mknetd/internal/kernel/datapath
	env -C mknetd/internal/kernel/datapath "$PWD/$here/on-kernel.sh" 6.1 "$PWD/bin/tools/datapath.test" \
		-test.run NearMiss -test.timeout 30m
}

hosts() {
	scripts/child-tools.sh
	[[ " ${kernels[*]} " != *" 6.1 "* ]] || near_misses
	[[ " ${kernels[*]} " != *" minimal "* ]] || scripts/setup.sh $here/packages.txt $here/build-packages.txt
	go test -c -vet=off -ldflags=-s -o bin/tools/hostile.test ./tests/node/hostile
	go test -c -vet=off -ldflags=-s -o bin/tools/cluster.test ./mknetd/internal/cluster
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

strict() {
	scripts/setup.sh tests/node/cli/packages.txt $here/tool-packages.txt
	npm install --silent --global --prefix bin/codex @openai/codex@0.177.4
	go_test -tags twokernel -run TestRecipeOfTheCodingAgent ./tests/node/cli -codex "$PWD/bin/codex"
	for kernel in "${kernels[@]}"; do
		strict_tests "$kernel" -test.run TestRunOnADesktop/strict
		strict_tests "$kernel" -test.run TestBuildsInStrictMode/without_caches -all-tools
	done
}

case $1 in
strict) strict ;;
strict-short) strict_tests 6.1 -test.run 'TestRunOnADesktop/strict.*(sockets|hiding)' ;;
twokernel) twokernel ;;
jobs) job_table ;;
child-workdays) workdays ;;
kernels-child) children ;;
kernels-host) hosts ;;
esac
