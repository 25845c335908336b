//go:build callers

package engines

// composeCase is a Compose file with the service app on the network default. Its fields are YAML in flow style.
type composeCase struct {
	name                     string
	network, options         string // of the network default
	service, attachment      string // of app, and of its entry for that network
	second, secondAttachment string // another network of app; DRIVER is the driver under test
	peer                     string // another service
	script                   string // runs on the host; `app COMMAND` runs in the container
	want                     []string
	onlyMknet                string // must succeed with mknet, and fail with a bridge
	refused, reported        string // words of mknet's error, or of doctor and the log
	noControl                bool   // a bridge may fail too
}

const (
	composeList   = "allow: example.org"
	composeBridge = "com.docker.network.bridge."
	composeSysctl = "driver_opts: {com.docker.network.endpoint.sysctls: "
	appIsConfined = "! app curl -sS https://example.net"
	appIsOpen     = "app curl -sS https://example.net"
	secondSubnet  = "driver: DRIVER, ipam: {config: [{subnet: 10.150.2.0/24}]}"
)

var composeCases = []composeCase{
	{
		name: "names", network: "name: mine, labels: {team: blue}, attachable: true", second: "external: true, name: outer-DRIVER",
		script: "docker network inspect mine outer-DRIVER", want: []string{"blue", "p-app-1"},
	},
	{
		name: "internal", network: "internal: true", attachment: "gw_priority: 9", second: secondSubnet,
		script: appIsOpen + "; app ip route", want: []string{"default via 10.150.2.1"},
	},
	{
		name: "addresses", network: "enable_ipv6: true, ipam: {config: [{subnet: 10.150.1.0/24}, {subnet: 'fd00:1::/64'}]}",
		attachment: "aliases: [shop], ipv4_address: 10.150.1.9, ipv6_address: 'fd00:1::9', mac_address: '02:00:00:00:00:09', priority: 5",
		script:     "app ip addr; app curl -6sS http://shop https://example.net",
		want:       []string{"10.150.1.9/24", "fd00:1::9/64", "02:00:00:00:00:09", "sibling", "site example.net"},
	},
	{name: "only IPv6", network: "enable_ipv4: false, enable_ipv6: true", refused: "needs IPv4"},
	{
		name: "ipam", network: "ipam: {config: [{subnet: 10.150.1.0/24, ip_range: 10.150.1.64/26, gateway: 10.150.1.254, aux_addresses: {a: 10.150.1.64}}]}",
		script: appIsOpen + "; app ip addr; app ip route", want: []string{"10.150.1.65/24", "default via 10.150.1.254"},
	},
	{
		name: "link", options: "com.docker.network.driver.mtu: 1300, com.docker.network.container_iface_prefix: lan",
		script: appIsOpen + "; app ip link show lan0", want: []string{"mtu 1300"},
	},
	{
		name: "defaults", script: appIsOpen,
		options: "com.docker.network.advertise_addr_nmsgs: 1, com.docker.network.advertise_addr_ms: 100, " +
			composeBridge + "enable_icc: 'true', " + composeBridge + "enable_ip_masquerade: 1, " +
			composeBridge + "gateway_mode_ipv4: nat, " + composeBridge + "host_binding_ipv4: 0.0.0.0",
	},
	{name: "icc", options: composeBridge + "enable_icc: 'false'", refused: "a network of its own"},
	{name: "routed", options: composeBridge + "gateway_mode_ipv6: routed", refused: "always uses NAT"},
	{name: "bridge name", options: composeBridge + "name: br-mine", refused: "makes no bridge"},
	{name: "inhibit", options: composeBridge + "inhibit_ipv4: 'true'", refused: "makes no bridge"},
	{name: "trusted", options: composeBridge + "trusted_host_interfaces: up0", refused: "publish the ports"},
	{name: "source", options: "com.docker.network.host_ipv4: 198.51.100.10", refused: "source address"},
	{name: "source6", options: "com.docker.network.host_ipv6: '2001:db8::1'", refused: "source address"},
	{
		name: "link-local", attachment: "link_local_ips: [169.254.7.7]",
		script: "app ip addr", want: []string{"169.254.7.7"}, reported: "link_local_ips",
	},
	{name: "link name", attachment: "interface_name: eth0", script: appIsOpen + "; app ip link show eth0"},
	{
		name:       "link of a confined compose run",
		options:    composeList + ", com.docker.network.driver.mtu: 1400",
		attachment: "interface_name: eth0",
		script:     "docker compose -f /opt/compose.yaml run --rm -T app ip link show eth0",
		want:       []string{"mtu 1400"},
	},
	{
		name: "link name of a bridge", attachment: "interface_name: eth0", second: "driver: bridge",
		refused: "Docker needs it", noControl: true, // two bridges fail in one order of the joins
	},
	{
		name: "gateway", second: secondSubnet, secondAttachment: "gw_priority: 1",
		script: appIsOpen + "; app ip route", want: []string{"default via 10.150.2.1"},
	},
	{name: "gateway above a bridge", attachment: "gw_priority: 1", second: "driver: bridge", reported: "gw_priority"},
	{
		name: "sysctl", attachment: "interface_name: lan0, " + composeSysctl + "net.ipv4.conf.IFNAME.log_martians=1}",
		script: "app sysctl net.ipv4.conf.lan0.log_martians", want: []string{"= 1"},
	},
	{
		name: "sysctl of IPv6", network: "enable_ipv6: true", attachment: composeSysctl + "net.ipv6.conf.IFNAME.accept_ra=2}",
		refused: "sets up the link's IPv6",
	},
	{name: "misplaced", attachment: "driver_opts: {com.docker.network.driver.mtu: 1300}", reported: "move it to the network"},
	{name: "bridge and list", options: composeList, second: "driver: bridge", refused: "with the driver mknet and without a list"},
	{
		name: "bridge", second: "driver: bridge", service: "ports: ['8080:80']",
		script: appIsOpen + "; curl -sS -m 20 http://127.0.0.1:8080", want: []string{"sibling"},
	},
	{
		name: "shared namespace", options: composeList, peer: "network_mode: 'service:app'",
		script:    "docker exec p-peer-1 curl -sS https://example.org",
		onlyMknet: "! docker exec p-peer-1 curl -sS https://example.net",
	},
	{name: "host", options: composeList, peer: "network_mode: host", script: "docker exec p-peer-1 curl -sS https://example.net"},
	{
		name: "hosts", options: composeList, service: "extra_hosts: ['example.org=203.0.113.88', 'example.net=203.0.113.89']",
		script: "app curl -sS -w '%{remote_ip}' https://example.org", want: []string{"203.0.113.88"}, onlyMknet: appIsConfined,
	},
	{name: "dns", service: "dns: [" + ownDNS + "]", script: "app getent hosts example.org", want: []string{ownAnswer}},
	{
		name: "dns and list", options: composeList, service: "dns: [" + ownDNS + "]", reported: "resolver.nameservers",
		onlyMknet: "docker logs p-app-1 2>&1 | grep 'dns has no effect under a list'",
	},
	{
		name: "resolv.conf", options: "allow: www.example.org",
		service: "dns_search: [example.org], dns_opt: ['ndots:2'], hostname: one, domainname: lab.example, sysctls: {net.core.somaxconn: 777}",
		script:  "app getent hosts www; app cat /etc/resolv.conf /etc/hosts /proc/sys/net/core/somaxconn",
		want:    []string{"www.example.org", "ndots:2", "one.lab.example", "777"},
	},
	{
		name: "links", options: composeList, peer: "links: ['app:one'], external_links: ['p-app-1:two']",
		script: "docker exec p-peer-1 curl -sS --fail-early http://one http://two", want: []string{"sibling"},
	},
	{
		name: "ports", options: composeList,
		service: "expose: [81], ports: ['8080:80', '9000-9001:79-80', {target: 80, published: 8081, host_ip: '::1', mode: host, app_protocol: http}, " +
			"{target: 53, published: 8053, protocol: udp}]",
		script: "curl -sS -m 20 --fail-early http://127.0.0.1:8080 http://127.0.0.1:9001 'http://[::1]:8081'",
	},
	{name: "any port", service: "ports: ['80']", refused: "name one port"},
	{name: "any local port", service: "ports: ['127.0.0.1::80']", refused: "name one port"},
	{name: "one of a range", service: "ports: ['8000-8010:80']", refused: "name one port"},
	{name: "sctp", service: "ports: ['8080:80/sctp']", refused: "only TCP and UDP", noControl: true}, // needs a kernel module
	{
		name: "internal port", network: "internal: true", service: "ports: ['8080:80']",
		script: "app curl -sS http://localhost; ! curl -sS -m 20 http://127.0.0.1:8080", want: []string{"(7)"},
	},
}
