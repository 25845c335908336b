// Command busy is the server and the client in pods of the test cluster.
//
//	busy serve ADDRESS             tells each TCP caller its address, and keeps the connection
//	busy call ADDRESS              prints that line
//	busy hold ADDRESS COUNT        has so many connections at the same time
//	busy dns ADDRESS RATE SECONDS  sends RATE queries a second, each from a new socket
//	busy flood ADDRESS SECONDS     sends up to 50,000 queries a second, and reads no reply
package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	dropWait  = 2 * time.Second
	replyWait = 20 * time.Second
	// query asks for the A record of the API server (RFC 1035, 4.1).
	query = "\x00\x01\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x0akubernetes\x07default\x03svc\x07cluster\x05local\x00\x00\x01\x00\x01"
)

func main() {
	log.SetFlags(0)
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(args []string) error {
	switch {
	case len(args) == 2 && args[0] == "serve":
		return serve(args[1])
	case len(args) == 2 && args[0] == "call":
		_, line, err := call(args[1], dropWait)
		fmt.Print(line)
		return err
	case len(args) == 3 && args[0] == "hold":
		return hold(args[1], number(args[2]))
	case len(args) == 4 && args[0] == "dns":
		askOften(args[1], number(args[2]), number(args[3]))
		return nil
	case len(args) == 3 && args[0] == "flood":
		return flood(args[1], time.Duration(number(args[2]))*time.Second)
	}
	return errors.New("usage: busy serve|call ADDRESS, busy hold ADDRESS COUNT, busy dns ADDRESS RATE SECONDS, busy flood ADDRESS SECONDS")
}

func number(text string) int {
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		log.Fatalf("%q is not a positive number", text)
	}
	return n
}

func serve(address string) error {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	for {
		c, err := l.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer c.Close()
			fmt.Fprintln(c, "from", c.RemoteAddr().(*net.TCPAddr).IP)
			_, _ = io.Copy(io.Discard, c)
		}()
	}
}

func call(address string, wait time.Duration) (net.Conn, string, error) {
	c, err := net.DialTimeout("tcp", address, wait)
	if err != nil {
		return nil, "", err
	}
	_ = c.SetDeadline(time.Now().Add(replyWait))
	line, err := bufio.NewReader(c).ReadString('\n')
	return c, line, err
}

func hold(address string, count int) error {
	for i := range count {
		c, _, err := call(address, replyWait)
		if err != nil {
			return fmt.Errorf("connection %d: %w", i+1, err)
		}
		defer c.Close()
	}
	fmt.Println(count, "connections")
	return nil
}

func askOften(address string, rate, seconds int) {
	var lost atomic.Int64
	var asking sync.WaitGroup
	// After a pause of a busy machine, a burst would overflow the server's socket.
	open := make(chan struct{}, 32)
	start, sent := time.Now(), 0
	for ; sent < rate*seconds && lost.Load() == 0; sent++ {
		time.Sleep(time.Until(start.Add(time.Duration(sent) * time.Second / time.Duration(rate))))
		open <- struct{}{}
		asking.Go(func() {
			if err := ask(address); err != nil && lost.Add(1) == 1 {
				log.Print(err)
			}
			<-open
		})
	}
	asking.Wait()
	fmt.Printf("%d of %d lost at %.0f a second\n", lost.Load(), sent, float64(sent)/time.Since(start).Seconds())
}

// flood lets the kernel cut each write into queries, so that it is fast on a busy machine too.
func flood(address string, duration time.Duration) error {
	dialer := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) (err error) {
		failed := raw.Control(func(fd uintptr) {
			err = unix.SetsockoptInt(int(fd), unix.SOL_UDP, unix.UDP_SEGMENT, len(query))
		})
		return errors.Join(failed, err)
	}}
	c, err := dialer.Dial("udp", address)
	if err != nil {
		return err
	}
	defer c.Close()
	queries := strings.Repeat(query, 50)
	tick := time.Tick(100 * time.Millisecond)
	for start := time.Now(); time.Since(start) < duration; <-tick {
		for range 100 {
			if _, err := io.WriteString(c, queries); err != nil {
				return err
			}
		}
	}
	return nil
}

func ask(address string) error {
	c, err := net.Dial("udp4", address)
	if err != nil {
		return err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(replyWait))
	if _, err := io.WriteString(c, query); err != nil {
		return err
	}
	reply := make([]byte, 512)
	if _, err = c.Read(reply); err == nil && reply[7] != 1 { // the number of answers
		return errors.New("the reply has no address")
	}
	return err
}
