package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"mknet/internal/linux/atomicfile"
	"mknet/mknetd/internal/kernel/tunnel"
	"mknet/spec/api"
)

// Folders on the node. In mknetd's image, pluginSource has the plugins to install.
const (
	pluginSource = "/plugins"
	pluginDir    = "/opt/cni/bin"
	listDir      = "/etc/cni/net.d"
	listFile     = "10-mknet.conflist"
)

// reasonServes is the reason of the condition NetworkUnavailable. Other nodes read it.
const reasonServes = "MknetServes"

// announce installs the plugins and the CNI list. Then the node becomes Ready.
func (n *Node) announce(ctx context.Context, self tunnel.Node) error {
	if err := n.installPlugins(pluginSource, pluginDir); err != nil {
		return fmt.Errorf("install: %w", err)
	}
	if err := n.installList(); err != nil {
		return fmt.Errorf("CNI list: %w", err)
	}
	if n.cfg.Socket != "" {
		if err := replace(n.cfg.Socket+api.NodeSuffix, []byte(n.cfg.identity()), 0o644); err != nil {
			return err
		}
	}
	message := "mknetd serves pods of this node"
	if self.IPv6.Range.IsValid() != n.cfg.IPv6 {
		why := "set kubernetes.ipv6 (Helm: ipv6) to use its IPv6 pod range"
		if n.cfg.IPv6 {
			why = "kubernetes.ipv6 is set, but the node has no IPv6 pod range"
		}
		message += ", with IPv4 only: " + why
		n.log.Warn("pods of this node get IPv4 only", "node", n.cfg.Node, "why", why)
	}
	if err := n.setNetworkUnavailable(ctx, corev1.ConditionFalse, reasonServes, message); err != nil {
		return err
	}
	n.log.Info("the node is part of the cluster", "node", n.cfg.Node, "range", n.memory.Range.String())
	return nil
}

func (n *Node) setNetworkUnavailable(ctx context.Context, to corev1.ConditionStatus, reason, message string) error {
	now := metav1.Now()
	patch := map[string]any{"status": map[string]any{"conditions": []corev1.NodeCondition{{
		Type: corev1.NodeNetworkUnavailable, Status: to, Reason: reason,
		Message: message, LastHeartbeatTime: now, LastTransitionTime: now,
	}}}}
	if err := n.client.PatchNodeStatus(ctx, n.cfg.Node, patch); err != nil {
		return fmt.Errorf("condition NetworkUnavailable of node %s: %w", n.cfg.Node, err)
	}
	return nil
}

// identity is the text of the file that marks this host as a node until its next boot.
func (c Config) identity() string {
	return fmt.Sprintf("kubernetes.node %q and stateDir %q\n", c.Node, c.StateDir)
}

func (c Config) announcedSinceBoot() bool {
	_, err := os.Stat(c.Socket + api.NodeSuffix)
	return err == nil
}

// checkIdentity stops a rollout that would cut off running pods, although each mknetd gets
// ready: without its records mknetd removes their links, and with another name it takes another range.
func (c Config) checkIdentity() error {
	path := c.Socket + api.NodeSuffix
	before, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil && string(before) != c.identity() {
		return fmt.Errorf("the pods of this node were started with %s, and would lose their network with %s. "+
			"Correct the configuration, or drain the node and delete %s",
			bytes.TrimSpace(before), strings.TrimSpace(c.identity()), path)
	}
	return err
}

// Leave tells mk-cni that this host is not a node, so that STATUS asks mknetd again.
func Leave(socket string) error {
	if err := os.Remove(socket + api.NodeSuffix); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// installPlugins copies the plugins of mknetd's image to the node. Under systemd there are none.
func (n *Node) installPlugins(from, to string) error {
	plugins, err := os.ReadDir(from)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, p := range plugins {
		program, err := os.ReadFile(filepath.Join(from, p.Name()))
		if err != nil {
			return err
		}
		path := filepath.Join(to, p.Name())
		old, err := os.ReadFile(path)
		differs := err == nil && !bytes.Equal(old, program)
		if info, _ := os.Lstat(path); err == nil && !differs && info != nil && info.Mode() == 0o755 {
			continue // syncing megabytes would delay each restart
		}
		if differs && p.Name() != "mk-cni" {
			n.log.Warn("replacing another build of a CNI plugin, which may not speak CNI 1.1.0", "path", path)
		}
		if err := replace(path, program, 0o755); err != nil {
			return err
		}
	}
	alias := filepath.Join(to, "multikernel")
	if err := os.Symlink("mk-cni", alias); !errors.Is(err, fs.ErrExist) {
		return err
	}
	if target, _ := os.Readlink(alias); filepath.Base(target) != "mk-cni" {
		n.log.Warn("another plugin has mk-cni's second name, and stays", "path", alias)
	}
	return nil
}

// replace writes a file by rename, because a runtime may be using the old one.
func replace(path string, content []byte, mode fs.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return atomicfile.Write(path, content, mode)
}
