#!/bin/bash
# build.sh [PART...]: puts the programs and images that these parts of test.sh need into
# bin/kubernetes. It compiles the Kubernetes of kube/go.mod, which takes about 20 minutes on two cores the
# first time. KUBERNETES=1.34 takes that version from conda-forge instead.
set -eu
. "$(dirname "$0")/env.sh"
export CGO_ENABLED=0 # as in the Makefile, or Go does not find the packages in its cache
parts=" ${*:-$all_parts} "
mkdir -p "$bin"
root=$(mktemp -d)
trap 'rm -rf "$root"; wait' EXIT

from_conda() { # PACKAGE=VERSION PROGRAM...
	local dir name
	dir=$("$repo/scripts/conda.sh" "$1")
	for name in "${@:2}"; do ln -sf "$dir/$name" "$bin/"; done
}
build() { # DIRECTORY [ARGUMENT...]
	echo "building $1"
	go build -C "$here/$1" -trimpath -buildvcs=false -ldflags "-s -w" "${@:2}"
}
image() { # NAME PROGRAM [ARGUMENT...]
	find "$root" -exec touch -h -d @0 {} + # equal files give an equal image
	go run -C "$repo/scripts/image" . "$root" "mknet.test/$1:1" "$bin/$1.tar" "${@:2}"
}
module_dir() { # DIRECTORY MODULE[@VERSION]
	(cd "$1" && go mod download -json "$2") | jq -er .Dir
}

# Debian's containerd is too old to ask for STATUS, and conda-forge has none. It compiles during the downloads.
"$repo/tests/real/callers/make.sh" containerd2 &
containerd=$!

servers="kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy"
if [ -z "${KUBERNETES:-}" ]; then
	version=$(cd "$here/kube" && go list -m -f '{{.Version}}' k8s.io/kubernetes)
	IFS=. read -r major minor _ <<< "${version#v}"
	flags="-s -w"
	for package in k8s.io/component-base/version k8s.io/client-go/pkg/version; do
		flags="$flags -X $package.gitVersion=$version -X $package.gitMajor=$major -X $package.gitMinor=$minor -X $package.gitTreeState=clean"
	done
	GOGC=400 build kube -ldflags "$flags" -o "$bin/kubernetes" .
	for name in $servers kubectl; do ln -sf kubernetes "$bin/$name"; done
else
	from_conda "kubernetes-server=$KUBERNETES" $servers
	from_conda "kubernetes-client=$KUBERNETES" kubectl
fi
from_conda etcd=3 etcd
from_conda coredns=1 coredns
from_conda kubernetes-helm=4 helm
if [[ $parts =~ " manifest " ]]; then
	for version in $older_servers; do "$repo/scripts/conda.sh" "kubernetes-server=$version" > /dev/null; done
fi

crd=config/crd/experimental/policy.networking.k8s.io_clusternetworkpolicies.yaml
install -m 644 "$(module_dir "$repo" sigs.k8s.io/network-policy-api)/$crd" "$bin/cnp-v1beta1.yaml"
install -m 644 "$(module_dir "$root" sigs.k8s.io/network-policy-api@v0.2.0)/$crd" "$bin/cnp-v1alpha2.yaml"

# Each image has the files of the one before it.
chmod 755 "$root"
mkdir -p "$root"/{bin,etc,proc,sys,dev,tmp,run,root,uploads}
chmod 1777 "$root/tmp"
for name in $(busybox --list); do ln -s busybox "$root/bin/$name"; done
cp --remove-destination "$(command -v busybox)" "$root/bin/busybox"
for library in $(ldd "$(command -v busybox)" 2>/dev/null | grep -o '/[^ ]*'); do install -D "$library" "$root$library"; done
image busybox /bin/sleep 2147483647

tools=$(command -v bash curl dig getent nc ss socat)
cp -L --remove-destination $tools "$root/bin/"
cp -L --parents $(ldd $tools "$bin/coredns" 2> /dev/null | grep -o ' /lib[^ ]* \|/lib64[^ ]* ' | sort -u) "$root"
ln -sf bash "$root/bin/sh" # busybox's sh would run its own nc
cp "$bin/coredns" "$root/"
build busy -o "$bin/" .
cp "$bin/busy" "$root/bin/"
image tools /bin/sleep 2147483647

if [[ $parts =~ " upgrade " ]]; then
	"$repo/tests/slow/upgrade/build.sh"
	mkdir -p "$release/src/bin"
	cp "$release"/{mknetd,mk-cni} "$repo"/bin/{portmap,loopback} "$release/src/bin/"
	env -C "$release/src" scripts/image.sh "$release/mknet.tar"
fi

if [[ $parts =~ " "(upstream6?|sample)" " ]]; then
	build kube -o "$bin/" tool
	echo "building upstream's tests"
	go test -C "$here/kube" -c -vet off -trimpath -ldflags "-s -w" -o "$bin/e2e.test" ./e2e
	go test -C "$here/cnp" -c -vet off -trimpath -ldflags "-s -w" -o "$bin/cnp.test" .
	upstream=$(module_dir "$here/kube" k8s.io/kubernetes)/test
	rm "$root/coredns"
	build kube -o "$root/" k8s.io/kubernetes/test/images/regression-issue-74839 # it sends invalid TCP segments
	image regression /regression-issue-74839
	cp "$bin/agnhost" "$upstream"/images/agnhost/porter/localhost.{crt,key} "$root/"
	image agnhost /agnhost pause
	# The names under which the tests ask for images.
	sed -nE 's/.*configs\[(Agnhost|Pause|BusyBox|GlibcDnsTesting|Nginx|RegressionIssue74839)\] = .*, "(.*)", "(.*)"\}.*/mknet.test\/\2:\3/p' \
		"$upstream/utils/image/manifest.go" > "$bin/images"
fi
wait $containerd
