# The steps of CI. Each line is: step NAME PARTS MINUTES READS COMMAND
#
# PARTS    quick and slow run for each change, gate before a release, and nightly on a schedule. .ci/pick chooses among
#          the others. The gate has no step that another of its steps contains.
# MINUTES  is a rough time on two slow cores without KVM.
# READS    names what the step reads beside the common files (see records.sh):
#            DIRECTORY     its tests and other files, but not its pages
#            page:FILE     a page, or a pattern of pages
#            blocks:FILE   only the headings and code blocks of a page

all_parts=(quick slow children sandbox sweep race real gate nightly)
all_steps=()
declare -A parts_of minutes_of reads_of command_of

step() {
	all_steps+=("$1")
	parts_of[$1]=$2
	minutes_of[$1]=$3
	reads_of[$1]=$4
	command_of[$1]=$5
}

# steps_of prints the steps that have one of the names, or belong to a part of that name. It prints each step once.
steps_of() { # NAME...
	local step name
	for step in "${all_steps[@]}"; do
		for name; do
			if [[ ",$step,${parts_of[$step]}," == *",$name,"* ]]; then
				echo "$step"
				break
			fi
		done
	done
}

programs='mk-cni mknetd mk-agent shim spec internal'
suites="$programs scripts tests/lab tests/node tests/slow tests/bench tests/real/install"
readme='blocks:README.md'
guests='tests/real/twokernel blocks:docs/child-kernels.md'
hosts='scripts/demo tests/node/hostile mknetd/internal/cluster mknetd/internal/kernel/datapath'
vms='scripts/demo tests/node/lifecycle tests/node/docs blocks:docs/micro-vms.md'
callers="tests/real/callers $readme blocks:docs/install.md blocks:docs/containers.md"
engines='tests/real/callers/engines blocks:docs/docker.md blocks:docs/reference/docker.md'
cluster='tests/real/kubernetes blocks:docs/kubernetes.md blocks:docs/pods.md'

step lint quick,gate 6 . 'make -j2 build setup bpf-tools && make lint lint-ci' # apt downloads while Go compiles
step demo quick 1 '' 'KVM=no make demo' # a result must not depend on the machine's hypervisor
step fresh-demo quick 3 '' 'make fresh-demo'
step test quick 4 . 'make test'
step test-pages quick,gate 1 '. page:*.md page:docs' 'make test-pages'
step test-node quick,gate 10 "$suites tests/ci .ci" 'make test-node'
step race-core quick 5 "$programs" 'make race-core'
step readme quick 1 "$callers" 'make readme'

step test-slow slow,gate 8 "$suites" 'make test-slow'
step compat slow,gate 10 'tests/slow/compat mknetd/internal/cluster page:spec/old-releases.md' 'make compat'
step oldest-child slow 3 "$guests" 'KERNELS=6.1 make kernels-child'

step multikernel children,gate 1 tests/slow/multikernel 'make multikernel'
step jobs children,gate 25 "$guests" 'KERNELS=6.1 make jobs'
step twokernel children,gate 50 "$guests $vms $readme page:docs/pictures/denial.txt" 'make twokernel'
step strict-short sandbox 6 tests/node/cli 'make strict-short'
step child-workdays sandbox,gate 10 tests/node/cli 'make child-workdays'
step crash-short sweep 5 tests/slow/crash 'make crash-short'
step sweep-cases sweep,gate 25 'tests/node mknetd/internal/cluster' 'make sweep'
step race-node race,gate 25 'tests/node tests/lab' 'make race-node'

step alerts real,gate 1 tests/real/alerts 'make alerts'
step oldest-host real,gate 15 "$hosts" 'KERNELS=6.1 make kernels-host'
step docker real 5 "$engines" 'make docker'
step cluster real,gate 15 "$cluster" 'ONLY="manifest smoke tenants rollout nodes" make kubernetes'

step fresh-root gate 8 ". $readme" 'SUITES=trixie AS=root make fresh'
step fresh-user gate 8 ". $readme" 'SUITES=bookworm AS=user make fresh'
step crash gate 60 tests/slow/crash 'make crash'
step race-unit gate 12 "$programs" 'make race-unit'
step daily gate 3 tests/slow/daily 'make daily'
step browsers gate 2 tests/slow/browsers 'make browsers'
step callers gate 30 "$callers $engines" 'make callers'
step strict gate 40 'tests/node/cli blocks:docs/run.md' 'KERNELS=6.1 make strict'
step systemd gate 20 'tests/real/systemd blocks:docs/containers.md' 'make systemd'
step other-kernels gate 45 "$guests $hosts" 'KERNELS="6.12 newest minimal" make kernels'
step cluster-lists gate 15 "$cluster" 'ONLY="allow services dns slips reuse denials" make kubernetes'
step cluster-life gate 30 "$cluster" 'ONLY="encrypt load upgrade life" make kubernetes'
step upstream gate 40 "$cluster" 'ONLY="upstream upstream6" make kubernetes'
step encrypted-sample gate 4 "$cluster" 'ONLY=sample ENCRYPT=require make kubernetes'
step floods gate 4 'tests/slow/attack tests/node/hostile' 'TESTFLAGS="-run ^Test(Floods|HostileGuest|HonestClients)$" make attack'
step load gate 10 tests/slow/load 'make load'

step fuzz nightly 21 "$suites" 'make fuzz'
step churn nightly 11 tests/slow/crash 'CHURN=10m make crash'
step faults nightly 50 "$suites" 'make faults'
step check-bugs nightly 13 tests/node/check 'make check-bugs'
step mutants nightly 20 "$suites" 'SEED=$(date +%Y%m%d) make mutants'
step walk nightly 30 "$engines" 'make walk'
step fresh nightly 45 ". $readme" 'make fresh'
step try-deb nightly 4 '' 'make try-deb'
step newest-jobs nightly 25 "$guests" 'KERNELS=newest make jobs'
step newer-strict nightly 120 'tests/node/cli blocks:docs/run.md' 'KERNELS="6.12 newest" make strict'
step encrypted-upstream nightly 30 "$cluster" 'ONLY=upstream ENCRYPT=require make kubernetes'
