package records

import (
	"bytes"
	"encoding/json"
	"errors"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"mknet/internal/linux/privdir"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

const (
	billsFile = "bills.jsonl"
	// maxBills is the number of deleted endpoints whose totals mknetd serves.
	maxBills = 4096
)

// Bill has the final totals of a deleted endpoint. Its JSON is a line of the file.
type Bill struct {
	Generation endpoint.Generation `json:"generation"`
	endpoint.Attachment
	Traffic api.Traffic `json:"traffic"`
}

// Bills keeps the last bills. A DEL appends one line to the file, and syncs it. You may use it concurrently.
type Bills struct {
	dir *privdir.Dir

	mu        sync.Mutex
	all       []Bill // oldest first; up to twice maxBills, so that the file is seldom rewritten
	fileBytes int64  // the size of a file that has them all; -1: the file must be rewritten
}

// Bills returns the final totals of deleted endpoints.
func (s *Store) Bills() *Bills { return &s.bills }

// load reads the file. It skips damaged lines, such as the last one after a crash.
func (b *Bills) load(dir *privdir.Dir) {
	b.dir = dir
	text, _ := dir.Read(billsFile, maxBytes) // the next bill replaces an unreadable file
	for line := range bytes.Lines(text) {
		var bill Bill
		if json.Unmarshal(line, &bill) == nil && !bill.Generation.IsZero() {
			b.all = append(b.all, bill)
		}
	}
	b.fileBytes = int64(len(billLines(b.all...)))
}

// Find returns the bill of the selector's generation. Without a generation, it returns the attachment's latest bill.
func (b *Bills) Find(sel api.Selector) (Bill, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, bill := range slices.Backward(b.lastLocked()) {
		ofGeneration := sel.Generation.IsZero() || sel.Generation == bill.Generation
		ofAttachment := sel.Attachment == bill.Attachment
		if sel.Attachment == (endpoint.Attachment{}) {
			ofAttachment = !sel.Generation.IsZero()
		}
		if ofGeneration && ofAttachment {
			return bill, true
		}
	}
	return Bill{}, false
}

func (b *Bills) lastLocked() []Bill { return b.all[max(len(b.all)-maxBills, 0):] }

// Keep stores the bills, at most one for each generation. If the write fails, the bills stay in memory until RestoreAll
// or the next Keep writes them.
func (b *Bills) Keep(bills ...Bill) error {
	f, err := b.add(bills)
	if f == nil {
		return err
	}
	return errors.Join(err, f.Sync(), f.Close()) // without the lock, so that parallel DELs share the disk's commit
}

// add returns the open file if it still needs a sync.
func (b *Bills) add(bills []Bill) (*os.File, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	bills = slices.DeleteFunc(slices.Clone(bills), func(bill Bill) bool {
		return slices.ContainsFunc(b.all, func(old Bill) bool { return old.Generation == bill.Generation })
	})
	if len(bills) == 0 {
		return nil, nil
	}
	canAppend := len(b.all)+len(bills) <= 2*maxBills && b.isStoredLocked()
	b.all = append(b.all, bills...)
	if !canAppend {
		return nil, b.rewriteLocked()
	}
	lines := billLines(bills...)
	b.fileBytes += int64(len(lines))
	f, err := privdir.AppendFile(b.path(), math.MaxInt64)
	if err != nil {
		return nil, err
	}
	_, err = f.Write(lines)
	return f, err
}

// Remove deletes all bills and their file.
func (b *Bills) Remove() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.all = nil
	b.fileBytes = 0
	return b.dir.Remove(billsFile)
}

// restore writes the file again if it is missing or incomplete, and then returns its path.
func (b *Bills) restore() (restored []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.all) == 0 || b.isStoredLocked() {
		return nil
	}
	if err := b.rewriteLocked(); err != nil {
		return nil // no endpoint needs the file, so this must not fail a repair
	}
	return []string{b.path()}
}

func (b *Bills) path() string { return filepath.Join(b.dir.Path(), billsFile) }

func (b *Bills) isStoredLocked() bool {
	info, err := os.Lstat(b.path())
	return err == nil && info.Size() == b.fileBytes
}

func (b *Bills) rewriteLocked() error {
	b.all = slices.Clone(b.lastLocked())
	b.fileBytes = -1
	text := billLines(b.all...)
	if err := b.dir.Publish(billsFile, text, privdir.Synced); err != nil {
		return err
	}
	b.fileBytes = int64(len(text))
	return nil
}

func billLines(bills ...Bill) (text []byte) {
	for _, bill := range bills {
		line, _ := json.Marshal(bill) // it has only strings and numbers
		text = append(append(text, line...), '\n')
	}
	return text
}
