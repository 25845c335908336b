package loopback

import (
	"sync"

	"golang.org/x/sys/unix"
)

// flowKind has a limit of its own, so that other machines cannot lock out the host's clients, nor UDP those of TCP.
type flowKind struct{ local, udp bool }

// proxyShare is how many busy proxies it takes to use up a kind.
const proxyShare = 2

// quota counts the flows of one Proxy. allFlows guards it.
type quota struct{ used map[flowKind]int }

var allFlows = struct {
	sync.Mutex
	used map[flowKind]int
}{used: map[flowKind]int{}}

// flowLimit is for one kind in all proxies. A flow of each kind takes 6 descriptors together, and mknetd
// keeps half of its descriptors for other work.
var flowLimit = sync.OnceValue(func() int {
	files := unix.Rlimit{Cur: 1024}
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &files) // it fails only for a wrong resource
	return int(min(files.Cur/12, proxyShare*maxConnections))
})

func (q *quota) take(kind flowKind) bool {
	allFlows.Lock()
	defer allFlows.Unlock()
	if allFlows.used[kind] >= flowLimit() || q.used[kind] >= flowLimit()/proxyShare {
		return false
	}
	if q.used == nil {
		q.used = map[flowKind]int{}
	}
	q.used[kind]++
	allFlows.used[kind]++
	return true
}

func (q *quota) give(kind flowKind) {
	allFlows.Lock()
	defer allFlows.Unlock()
	q.used[kind]--
	allFlows.used[kind]--
}
