package cluster

import (
	"context"

	"mknet/mknetd/internal/kernel/tunnel"
)

// keyAnnotation of a Node has its public key. The private key is only in the device.
const keyAnnotation = "mknet.internal/wireguard-key"

// Values of Config.Encrypt.
const (
	encryptPrefer  = "prefer"
	encryptRequire = "require"
)

func (c Config) encrypts() bool { return c.Encrypt == encryptPrefer || c.Encrypt == encryptRequire }

// headerBytes is what the tunnel adds to a pod's packet.
func (c Config) headerBytes() int {
	if c.encrypts() {
		return tunnel.HeaderBytes + tunnel.WireGuardHeaderBytes
	}
	return tunnel.HeaderBytes
}

// publishKey writes the key into our Node. An empty key removes the annotation.
func (n *Node) publishKey(ctx context.Context, self tunnel.Node, key string) error {
	if key == self.Key {
		return nil
	}
	return n.client.AnnotateNode(ctx, n.cfg.Node, keyAnnotation, key)
}
