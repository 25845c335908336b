package doctor

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"

	"mknet/internal/cniconfig"
	"mknet/internal/text/cure"
	"mknet/mknetd/internal/config"
)

// BadCNIKeys names the keys of CNI lists that this release refuses or ignores.
func (n *Input) BadCNIKeys() (found []Finding) {
	for _, file := range n.cniFiles() {
		text, _ := os.ReadFile(file) // no runtime can use such a file
		found = append(found, inFile(file, badKeys(file, text)...)...)
	}
	return found
}

// cniFiles returns the CNI files of all runtimes, unless the user has chosen a directory.
func (n *Input) cniFiles() (files []string) {
	dirs := config.CNIDirs()
	if n.CNIConfDir != dirs[0] {
		dirs = []string{n.CNIConfDir}
	}
	for _, dir := range dirs {
		files = append(files, config.CNIFiles(dir)...)
	}
	return files
}

func badKeys(file string, text []byte) (found []Finding) {
	lost := config.CheckListPolicy(text)
	if lost != nil {
		found = oneFor("lost-policy", file+" "+lost.Error(), "correct it, and start its containers again: "+cure.Edit(file))
	}
	for _, entry := range ourEntries(text) {
		refused, ignored := cniconfig.Review(entry)
		if len(refused) > 0 {
			found = append(found, finding("refused-keys",
				fmt.Sprintf("mk-cni refuses each ADD with %s: %s", file, strings.Join(refused, "; ")),
				"correct the file: "+cure.Edit(file)))
		}
		if len(ignored) > 0 && lost == nil { // with a lost key, containers may not start
			found = append(found, finding("ignored-keys",
				fmt.Sprintf("%s has keys without effect: %s", file, strings.Join(ignored, "; ")),
				"correct or remove them; containers start anyway: "+cure.Edit(file)))
		}
	}
	return found
}

// ourEntries returns mk-cni's entries as a runtime passes them on: with the last of repeated keys.
func ourEntries(text []byte) (entries [][]byte) {
	var single map[string]json.RawMessage
	var list struct{ Plugins []map[string]json.RawMessage }
	if json.Unmarshal(text, &single) != nil || json.Unmarshal(text, &list) != nil {
		return nil
	}
	if len(list.Plugins) == 0 {
		list.Plugins = append(list.Plugins, single)
	}
	for _, p := range list.Plugins {
		var name string
		if entry, err := json.Marshal(p); err == nil && json.Unmarshal(p["type"], &name) == nil && config.IsOurPlugin(name) {
			entries = append(entries, entry)
		}
	}
	return entries
}
