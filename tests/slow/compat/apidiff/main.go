// Apidiff prints the incompatible changes of mknet's public packages, one a line.
// The command of golang.org/x/exp takes one package a call, and loads its imports again each time.
//
//	apidiff OLD-DIRECTORY NEW-DIRECTORY
package main

import (
	"fmt"
	"go/types"
	"log"
	"os"
	"strings"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: apidiff OLD-DIRECTORY NEW-DIRECTORY")
	}
	now := loadPublic(os.Args[2])
	for path, old := range loadPublic(os.Args[1]) {
		if now[path] == nil {
			fmt.Println(path, "removed")
			continue
		}
		for _, change := range apidiff.Changes(old, now[path]).Changes {
			if !change.Compatible {
				fmt.Println(path, change.Message)
			}
		}
	}
}

// loadPublic returns the packages that other modules can import, by their paths.
func loadPublic(dir string) map[string]*types.Package {
	config := &packages.Config{Dir: dir, Mode: packages.NeedName | packages.NeedFiles | packages.NeedTypes}
	all, err := packages.Load(config, "./spec/...", "./shim/...")
	if err != nil {
		log.Fatal(err)
	}
	if packages.PrintErrors(all) > 0 || len(all) == 0 {
		log.Fatalf("cannot load the packages of %s", dir)
	}
	public := map[string]*types.Package{}
	for _, p := range all {
		if p.Name != "main" && len(p.GoFiles) > 0 && !strings.Contains(p.PkgPath, "/internal/") {
			public[p.PkgPath] = p.Types
		}
	}
	return public
}
