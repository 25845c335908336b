package datapath

import (
	"fmt"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
)

func TestOwnTablesJudgeAndAreRepaired(t *testing.T) {
	l := newDomainLab(t)
	const rules = "{protocol: tcp, ports: [{port: 80}]}"
	l.own(rules)
	l.connect("a new table", true, "203.0.113.7", 80)
	l.connect("another port", false, "203.0.113.7", 81)
	point, err := l.d.Policy().Points().Read(l.eps[0].Address)
	l.must(err)
	l.must(l.d.objects.PolicySmall.Delete(point.Table[0][1]))
	netlab.Eventually(t, time.Minute, func() error {
		if problems, err := l.enforce.CheckEndpoint(l.eps[0].Address); err != nil || len(problems) > 0 {
			return err
		}
		return fmt.Errorf("the check misses the deleted table %d", point.Table[0][1])
	})
	l.own(rules)
	l.connect("after the repair", true, "203.0.113.7", 80)
}
