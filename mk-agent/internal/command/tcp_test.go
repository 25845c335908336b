package command

import "testing"

func TestOnlyClosedSocketsCount(t *testing.T) {
	const table = `  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 00000000:0050 00000000:0000 0A 00000080:00000000 00:00000000 00000000     0        0 11 1
   1: 02001EAC:0050 016433C6:9C40 01 00001000:00000000 00:00000000 00000000     0        0 12 1
   2: 02001EAC:0050 016433C6:9C41 04 00000100:00000007 01:00000014 00000000     0        0 0 1
   3: 02001EAC:0050 016433C6:9C42 09 00000001:00000000 01:00000014 00000000     0        0 0 1
   4: 02001EAC:0050 016433C6:9C43 06 00000000:00000000 03:00001770 00000000     0        0 0 3
`
	if got := closingBytes(table); got != 0x101 {
		t.Errorf("got %d bytes, want 257", got)
	}
}
