package process

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
)

// Without this option, each program with the race detector sleeps for a second at its end.
const raceOptions = "atexit_sleep_ms=0"

var raceReport = regexp.MustCompile(`(?s)WARNING: DATA RACE\n.*?(={18}\n|$)`)

var races struct {
	sync.Mutex
	logs    []string // of the programs that run
	reports []string
}

// WatchRaces collects the reports of all programs with the race detector that start from now
// on. The programs write them into the new directory dir, because a test may ignore their
// output and their exit status. A program with a log keeps that: daemons and their workers
// confine themselves, and cannot open a file.
func WatchRaces(dir string) (reports func() []string, err error) {
	err = errors.Join(os.Mkdir(dir, 0), os.Chmod(dir, 0o777), os.Setenv("GORACE", raceOptions+" log_path="+dir+"/report"))
	return func() []string {
		races.Lock()
		defer races.Unlock()
		files, _ := filepath.Glob(dir + "/*") // the pattern is valid
		for _, path := range append(files, races.logs...) {
			readRacesLocked(path)
		}
		return races.reports
	}, err
}

// watchLog returns a function for the end of the program: the test may then remove the log.
func watchLog(path string) (ended func()) {
	races.Lock()
	defer races.Unlock()
	races.logs = append(races.logs, path)
	return func() {
		races.Lock()
		defer races.Unlock()
		readRacesLocked(path)
		i := slices.Index(races.logs, path)
		races.logs = slices.Delete(races.logs, i, i+1)
	}
}

func readRacesLocked(path string) {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return
	}
	text, _ := os.ReadFile(path) // the test may just have removed it
	for _, found := range raceReport.FindAll(text, -1) {
		if report := path + ": " + string(found); !slices.Contains(races.reports, report) {
			races.reports = append(races.reports, report)
		}
	}
}
