package check

import (
	"context"
	"errors"
	"io"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
)

// disk keeps only synced text, as after a reset.
type disk struct {
	strings.Builder
	synced string
	err    error
}

func (d *disk) Sync() error {
	d.synced = d.String()
	return d.err
}

// fakeKernelLog returns a log that gives one record to each read, as /dev/kmsg does.
func fakeKernelLog(t *testing.T, records ...string) *kernelLog {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(pair[1])
	for _, record := range records {
		if _, err := unix.Write(pair[1], []byte(record)); err != nil {
			t.Fatal(err)
		}
	}
	k := &kernelLog{fd: pair[0]}
	t.Cleanup(k.close)
	return k
}

func TestReportIsOnDiskBeforeAStep(t *testing.T) {
	secret := strings.Repeat("5e", 32)
	generation := strings.Repeat("a1", 16)
	kernel := fakeKernelLog(t,
		"6,1,1500000,-;load: mknet.token="+secret+" quiet\n SUBSYSTEM=x\n",
		"6,2,2000000,-;cut: mknet.token="+secret[:9]+"\n",
		"6,3,2000001,-;"+secret[9:]+"; endpoint "+generation+"\n")
	d := &disk{}
	c := &checker{log: &log{screen: io.Discard, report: d, kernel: kernel}}
	var atReset string
	c.play(t.Context(), step{name: "reset", run: func(*checker, context.Context) error {
		atReset = d.synced
		return nil
	}})
	want := "    kernel: [1.500000] load: mknet.token=HIDDEN quiet\n" +
		"    kernel: [2.000000] cut: mknet.token=HIDDEN\n" +
		"    kernel: [2.000001] HIDDEN; endpoint " + generation + "\n" +
		"started  reset\n"
	if atReset != want {
		t.Errorf("the disk has\n%s\nwant\n%s", atReset, want)
	}

	d.err = unix.EIO
	got := c.play(t.Context(), step{name: "next", run: func(*checker, context.Context) error { return errors.New("ran") }})
	if got.Verdict != NotRun {
		t.Errorf("a step after a failed sync: %+v", got)
	}
}

func TestStepsNeedOnlyEarlierSteps(t *testing.T) {
	var earlier []string
	for _, s := range steps {
		for need := range strings.FieldsSeq(s.needs) {
			if !slices.Contains(earlier, need) {
				t.Errorf("%s needs %s, which is no earlier step", s.name, need)
			}
		}
		earlier = append(earlier, s.name)
	}
}

func TestOwnersOfObjects(t *testing.T) {
	ep := endpoint.Endpoint{Address: netip.MustParseAddr("172.30.0.2")}
	const link = "mkv0123456789a"
	for _, tt := range []struct {
		object, owner string
		hasAddress    bool
	}{
		{"link " + link, link, false},
		{"iptables :MK-0123456789ab", link, false},
		{`iptables -A X -s 172.30.0.2/32 -m comment --comment "mknet 0123456789ab00000000000000000000"`, link, true},
		{"iptables -A MKNET-FWD -i mkv01+ -g MKNET-FWD-01", "", false},
		{"route 172.30.0.2/32 table 7 dev none", "", true},
		{"route 172.30.0.22/32 table 7 dev none", "", false},
	} {
		if ownerOf(tt.object) != tt.owner || hasAddress(tt.object, ep) != tt.hasAddress {
			t.Errorf("%+v: got %q and %t", tt, ownerOf(tt.object), hasAddress(tt.object, ep))
		}
	}
}

func TestLeakedDescriptors(t *testing.T) {
	once := descriptor{"10", "anon_inode:bpf-map"}
	first := descriptor{"11", "socket:[100]"}
	second := descriptor{"12", "socket:[200]"}
	ours := descriptor{"13", "net:[7]"}
	others := descriptor{"14", "net:[77]"}
	d := descriptors{afterFirstRound: descriptorSet{once: true, first: true}}
	added := descriptorSet{once: true, first: true, second: true, ours: true, others: true}
	got := d.leaks(added, added, []string{"net:[7]"})
	if want := []string{"11 -> socket:[100]", "12 -> socket:[200]", "13 -> net:[7]"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestReopenedFileIsNoLeak(t *testing.T) {
	open := func(numbers string) descriptorSet {
		set := descriptorSet{}
		for number := range strings.FieldsSeq(numbers) {
			set[descriptor{number, "/proc/7/mounts"}] = true
		}
		return set
	}
	for _, tt := range []struct {
		name, atStart, afterFirstRound, now string
		leaks                               int
	}{
		{"one number comes back", "3 4", "5 6", "6 8", 0},
		{"fewer than at the start", "2 3 4", "5 6", "6 8", 0},
		{"one more than at the start", "3", "6", "6 8", 2},
		{"one more in each round", "3 4", "3 4 6", "3 4 6 8", 2},
	} {
		d := descriptors{atStart: open(tt.atStart), afterFirstRound: open(tt.afterFirstRound)}
		if got := d.leaks(open("6 8"), open(tt.now), nil); len(got) != tt.leaks {
			t.Errorf("%s: got %q, want %d leaks", tt.name, got, tt.leaks)
		}
	}
}
