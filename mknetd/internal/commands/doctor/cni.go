package doctor

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mknet/internal/cniconfig"
	"mknet/internal/text/cure"
	"mknet/internal/text/quote"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/kernel/tc"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// network is a file in the CNI folder.
type network struct {
	file     string
	Name     string   `json:"name"`
	Type     string   `json:"type"` // only in a .conf file
	Version  string   `json:"cniVersion"`
	Versions []string `json:"cniVersions"`
	Plugins  []plugin `json:"plugins"`
}

type plugin struct {
	config.CNIPlugin
	Socket   string `json:"socket"`
	Pool     string `json:"pool"`
	CacheDir string `json:"cacheDir"`
	IPAM     struct {
		Type string `json:"type"`
	} `json:"ipam"`
}

func (w network) ours() bool {
	return config.IsOurPlugin(w.Type) || slices.ContainsFunc(w.Plugins, func(p plugin) bool { return config.IsOurPlugin(p.Type) })
}

// checkCNI checks the network lists as runtimes use them: they take the first file by
// name (libcni, conf.go), and call each plugin with the list's newest version.
func checkCNI(ctx context.Context, n *Input) (found []Finding) {
	found = n.BadCNIKeys()
	// A host without CNI has no default directory. The user's may be a pattern.
	if dirs, _ := filepath.Glob(n.CNIConfDir); len(dirs) == 0 && n.CNIConfDir != New().CNIConfDir {
		n.cannotRun(n.CNIConfDir+" does not exist", "correct --cni-conf-dir")
	}
	if _, err := os.ReadDir(n.CNIConfDir); !errors.Is(err, os.ErrNotExist) {
		n.noteError(err, "correct --cni-conf-dir")
	}
	var first *network
	for _, file := range config.CNIFiles(n.CNIConfDir) {
		w := network{file: file}
		text, err := os.ReadFile(file)
		if err == nil {
			err = cmp.Or(cniconfig.CheckSyntax(text), json.Unmarshal(text, &w))
		}
		if err == nil && config.IsOurPlugin(w.Type) { // the file is the plugin's configuration
			w.Plugins = make([]plugin, 1)
			err = json.Unmarshal(text, &w.Plugins[0])
		}
		if err != nil {
			found = append(found, inFile(file, finding("bad-file",
				fmt.Sprintf("runtimes cannot use %s: %v", file, err),
				"remove or correct it: "+cure.Edit(file)))...)
			continue
		}
		if first == nil {
			first = &w
		}
		if !w.ours() {
			continue
		}
		if !first.ours() {
			found = append(found, finding("other-network-first",
				fmt.Sprintf("containers get network %s of %s: it sorts before %s", first.Name, first.file, file),
				"name the network when you start a container, or turn the other one off: "+
					cure.AsRoot(cure.Line([]string{"mv", "-n", "--", first.file, first.file + ".off"}))))
		}
		found = append(found, inFile(file, n.plugins(ctx, w)...)...)
	}
	return found
}

// inFile gives findings the argument file.
func inFile(file string, found ...Finding) []Finding {
	for i := range found {
		found[i].Args = endpoint.Args{"file": file}
	}
	return found
}

func (n *Input) plugins(ctx context.Context, w network) (found []Finding) {
	version := w.Version
	for _, v := range w.Versions {
		version = max(version, v) // a text comparison works, because all numbers have one digit
	}
	for i, p := range w.Plugins {
		if config.IsOurPlugin(p.Type) && i > 0 {
			found = append(found, finding("not-first-plugin",
				"mk-cni must be the first plugin of "+w.file,
				"move it before "+w.Plugins[0].Type+": "+cure.Edit(w.file)))
		}
		if config.IsOurPlugin(p.Type) && p.Socket != "" && p.Socket != n.Config.Socket {
			found = append(found, finding("other-socket",
				fmt.Sprintf("mk-cni of %s asks %s, and mknetd listens on %s", w.file, p.Socket, n.Config.Socket),
				"set the same \"socket\" in both: "+cure.Edit(w.file)))
		}
		found = append(found, n.settings(ctx, w, p)...)
		for _, name := range []string{p.Type, p.IPAM.Type} {
			if name == "" {
				continue
			}
			path, lacking := n.installed(name)
			if lacking != "" {
				found = append(found, finding("plugin-elsewhere",
					fmt.Sprintf("a runtime that takes its plugins from %s does not find %s, which %s uses", lacking, name, w.file),
					cure.AsRoot(fmt.Sprintf("ln -s %s %s/", quote.Word(path), quote.Word(lacking)))))
			}
			if path == "" {
				found = append(found, finding("no-plugin",
					fmt.Sprintf("plugin %s of %s is not in %s", name, w.file, strings.Join(n.CNIBinDirs, ", ")),
					installAdvice(name)))
				continue
			}
			speaks := versions(ctx, path)
			if speaks == nil {
				n.cannotRun("plugin "+path+" does not tell its CNI versions", "install it again")
			}
			if speaks != nil && version != "" && !slices.Contains(speaks, version) {
				found = append(found, finding("cni-version",
					fmt.Sprintf("plugin %s does not speak CNI %s, which %s lists", path, version, w.file),
					fmt.Sprintf("install a newer %s, or take %s out of the file: %s", name, version, cure.Edit(w.file))))
			}
		}
	}
	return found
}

func installAdvice(plugin string) string {
	if config.IsOurPlugin(plugin) {
		return "install mknet again, or name the plugin's directory with --cni-bin-dir"
	}
	return "install it there. For the standard plugins on Debian: " +
		cure.AsRoot("apt-get install containernetworking-plugins")
}

// settings finds keys of a plugin with which an ADD fails.
func (n *Input) settings(ctx context.Context, w network, p plugin) []Finding {
	if p.LimitsEgress() {
		what := "a container with an egress limit does not start: the plugin bandwidth of " + w.file + " needs the place of mknet's eBPF programs"
		replace := `remove that plugin, and give mk-cni "capabilities": {"bandwidth": true}: ` + cure.Edit(w.file)
		if !tc.HasTCX() {
			return oneFor("no-tcx", what+", and this kernel has no tcx", replace)
		}
		if !n.Config.UsesTCX(w.Name) {
			return oneFor("tcx-off", what, "set tcx: always in "+n.ConfigAt+" and restart mknetd. Or "+replace)
		}
	}
	if !config.IsOurPlugin(p.Type) {
		return nil
	}
	found := unwritable(cmp.Or(p.CacheDir, defaultCacheDir), "no container of network "+w.Name+" can start")
	if p.Pool == "" || n.daemonErr != nil {
		return found
	}
	conf, err := n.client.Config(ctx)
	n.noteError(err, n.runAllChecks())
	if err == nil && !slices.ContainsFunc(conf.Pools, func(have api.Pool) bool { return have.Name == p.Pool }) {
		found = append(found, finding("no-pool",
			fmt.Sprintf("mknetd has no pool %q, which %s asks for", p.Pool, w.file),
			"correct the name, or add the pool to "+n.ConfigAt+" and "+n.restartDaemon()))
	}
	return found
}

// installed returns the path of a plugin, and a folder that has mk-cni but not this plugin.
// Most runtimes look into one folder only.
func (n *Input) installed(name string) (path, lacking string) {
	has := func(dir, name string) bool {
		fi, err := os.Stat(filepath.Join(dir, name))
		return err == nil && fi.Mode().IsRegular() && fi.Mode().Perm()&0o111 != 0
	}
	for _, dir := range n.CNIBinDirs {
		switch {
		case has(dir, name):
			path = cmp.Or(path, filepath.Join(dir, name))
		case has(dir, "mk-cni"):
			lacking = dir
		}
	}
	if path == "" {
		return "", ""
	}
	return path, lacking
}

// versions returns the CNI versions that a plugin supports, or nil if it does not
// answer.
func versions(ctx context.Context, path string) []string {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, path)
	cmd.Env = append(os.Environ(), "CNI_COMMAND=VERSION")
	cmd.Stdin = bytes.NewReader([]byte(`{"cniVersion":"1.0.0"}`))
	out, _ := cmd.Output() // after an error the list is empty
	var reply struct {
		Supported []string `json:"supportedVersions"`
	}
	_ = json.Unmarshal(out, &reply)
	return reply.Supported
}
