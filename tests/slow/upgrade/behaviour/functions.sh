# The functions of the scripts and of their private host.

install_mknet() { # DIRECTORY PORTMAP
	mkdir -p /opt/bin /opt/cni/bin /etc/cni/net.d
	ln -s "$1"/{mknetd,mk-shim,mk-agent} /opt/bin
	ln -s "$1/mk-cni" "$2" /opt/cni/bin
	echo 'pools: [{name: pods, prefix: 10.66.0.0/16}]' >/etc/mknetd/config.yaml
	echo '{"cniVersion": "1.0.0", "name": "mknet", "plugins": [{"type": "mk-cni", "mode": "veth"}]}' >/etc/cni/net.d/10-mknet.conflist
	echo worker:x:1500:1500::/opt/project/home:/bin/sh >>/etc/passwd
	echo worker:x:1500: >>/etc/group
	# The operator's rule is older than the daemons. It matches only packets that admit_only_partner marks.
	iptables -t nat -A PREROUTING -m mark --mark 0x20/0x20 -j RETURN
	iptables -A INPUT -m mark --mark 0x20/0x20 -j DROP
	iptables -N OPERATOR
	iptables -A INPUT -j OPERATOR
}

# name_images gives the local image the names in the manual, because a private host has no registry.
name_images() {
	for name in fedora busybox node:26 nginx; do docker tag box $name; done
	docker import --change 'CMD ["/bin/sleep", "600"]' /opt/image.tar postgres:17
}

# mknetd remembers the names of networks, so each script has its own in $net.
begin_script() { # NETWORK
	net=$1
	set -o pipefail
	install -d -o nobody /opt/project && cd /opt/project
}

end_script() {
	local pid generation name
	for pid in $(jobs -p); do kill $pid; done
	wait
	if hash -t docker; then # the script has called it
		docker ps -aq | xargs -r docker rm -f && docker network prune -f || return
	fi
	for generation in $(api GET endpoints | grep -oP '"generation": ?"\K\w+'); do
		api DELETE endpoints/$generation || return
	done
	for name in /run/netns/*; do [ $name = "$INTERNET" ] || { [ -L $name ] || umount $name; rm $name; }; done
	if [ -n "${home:-}" ]; then umount --lazy $home; fi
	iptables -t mangle -F PREROUTING && iptables -F OPERATOR && rm -r /opt/project
}

start_company_proxy() {
	echo 'Port 3128' >company.conf
	nsenter --net="$INTERNET" tinyproxy -d -c company.conf >company.log &
	until grep -qs Accepting company.log; do kill -0 $! || return; sleep 0.1; done
}

start_containerd() {
	containerd --root /opt/containerd &>containerd.log &
	until [ -S /run/containerd/containerd.sock ]; do kill -0 $! || return; sleep 0.1; done
	# All hosts share the machine's cgroups, and their containers have the same names.
	ctr() { if [ $1 = run ]; then command ctr run --cgroup /mknet-callers/$$-$RANDOM "${@:2}"; else command ctr "$@"; fi; }
}

# watch adds a workload to the probes that follow each step.
watch() { ln -sfn "$2" /run/netns/watched-$1; } # NAME NAMESPACE

cni() { # VERB NAME
	CNI_COMMAND=$1 CNI_CONTAINERID=$2 CNI_NETNS=/run/netns/$2 CNI_IFNAME=eth0 CNI_PATH=/opt/cni/bin /opt/cni/bin/mk-cni <<<"$CONF"
}

# A pod inherits the edits of an earlier one with its name and network, so each script has its own network.
pod() { # NAME [CNI KEYS]
	[ -e /run/netns/$1 ] || { ip netns add $1 && ip -n $1 link set lo up; }
	CONF='{"cniVersion": "1.0.0", "name": "'$net'", "type": "mk-cni", "mode": "veth"'${2:+, $2}'}' cni ADD $1 && watch $1 /run/netns/$1
}

restart_pod() { # NAME [CNI KEYS]
	CONF='{"cniVersion": "1.0.0", "name": "'$net'", "type": "mk-cni", "mode": "veth"}' cni DEL $1 && pod "$@"
}

# job starts a command that waits under `mknetd run`.
job() { # NAME FLAG...
	rm -f started && mkfifo started
	mknetd run --name "$@" -- sh -c 'echo; exec sleep 3600' >started &
	read -r <started || { wait $!; return; }
	watch $1 "$(mknetd endpoints $1 | sed -n 's/^  path: //p')"
}

# visit runs a job that tries the sites, and succeeds whatever it reaches.
visit() { # FLAG...
	mknetd run "$@" -- sh -c 'curl -4s https://ok.test https://b.ok.test http://other.test https://other.test https://db.corp.test; true'
}

# desk gives the user worker a home on a disk of 40 MiB, and enters a repository in it. $home is that home.
desk() {
	home=/opt/project/home
	mkdir $home && mount -t tmpfs -o size=40m,mode=755,uid=1500,gid=1500 home $home && cd $home || return
	outside 'git config --global user.name worker; git config --global user.email worker@example.org
		git init -q -b main project; cd project; echo one >a; git add a; git commit -qm one'
	cd project
}

# outside runs a script of worker without mknet.
outside() { HOME=$home setpriv --reuid 1500 --regid 1500 --clear-groups sh -ec "$1"; }

# strict runs a script of worker as a strict job, and prints its status.
strict() { # SCRIPT FLAG...
	local status=0
	mknetd run --user worker --strict "${@:2}" -- sh -ec "$1" || status=$?
	echo "status $status"
}

# paused_job starts a strict job whose script waits for resume.
paused_job() { # SCRIPT FLAG...
	strict ": >paused; until [ -e resumed ]; do sleep 0.05; done; $1" "${@:2}" >/opt/project/result &
	paused=$!
	until [ -e paused ]; do kill -0 $paused || return; sleep 0.05; done
}

resume() { : >resumed; wait $paused; cat /opt/project/result; }

# whether prints the answer of a command, so that a step differs by its output.
whether() { # QUESTION COMMAND...
	if "${@:2}" &>/dev/null; then echo "yes, $1"; else echo "no, $1"; fi
}

network() { docker network create -d mknet "$@" $net; }

container() { # NAME FLAG...
	docker run -d --network $net --stop-timeout 0 --name "$@" box sleep 3600 || return
	watch $1 "$(docker inspect -f '{{.NetworkSettings.SandboxKey}}' $1)"
	until mknetd endpoints $1 &>/dev/null; do sleep 0.05; done # mknetd asks dockerd for the name after the start
}

remove_network() { # CONTAINER...
	local name
	for name; do rm -f /run/netns/watched-$name; done
	docker rm -f "$@" >/dev/null && docker network rm $net
}

# admit_only_partner keeps all other clients out of the DNAT of the port 8080.
admit_only_partner() { iptables -t mangle -A PREROUTING -i up0 ! -s 203.0.113.1 -p tcp --dport 8080 -j MARK --or-mark 0x20; }

guard_loopback() { iptables -A OPERATOR ! -i lo -d 127.0.0.0/8 -j REJECT; }

policy() { mknetd policy "$@"; }

verdict() { { mknetd trace "$@" || [ $? = 1 ]; } | sed -n '1s/:.*//p'; } # FROM TO

# api calls a route. Its exit status for an error is the HTTP status minus 390, so that these are compared too.
api() { # METHOD PATH [BODY]
	local status
	status=$(curl -sS -o reply -w '%{http_code}' --unix-socket /run/mknetd.sock -X $1 \
		${3:+-H Content-Type:application/json -d "$3"} "http://mknetd/v1/$2") || return
	if [ $status -lt 400 ]; then cat reply; else cat reply >&2; return $((status - 390)); fi
}

# route calls a route of an endpoint.
route() { # METHOD NAME PATH [BODY]
	api $1 "endpoints/$(mknetd endpoints $2 | sed -n 's/^generation: //p')/$3" "${@:4}"
}

# add_ssh is a filter that adds an ingress rule to a policy.
add_ssh() { jq '.ingress += [{from: [{cidr: "0.0.0.0/0"}], protocol: "tcp", ports: [{port: 22}]}]'; }

# block_style is a filter that writes top-level lists of strings as a YAML library does.
block_style() { sed -E '/^\w+: \[".*"\]$/ { s/ \["|, ?"/\n- "/g; s/\]$//; }'; }
