//go:build twokernel

package main

// encryptedNodes runs two mknetd as the nodes of a cluster. The machine has no wireguard-go,
// so the test passes only with the kernel's WireGuard.
func (d *demo) encryptedNodes() {
	d.chapter("Two nodes with WireGuard")
	d.step("their pods talk, and nothing travels in clear", d.primary,
		"MKNET_REQUIRE=all MKNET_PROGRAMS=$CNI_PATH cluster.test -test.v -test.run 'TestTwoNodesEncrypt$'", prints("--- PASS: TestTwoNodesEncrypt "))
}
