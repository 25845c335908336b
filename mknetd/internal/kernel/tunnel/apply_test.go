package tunnel

import (
	"reflect"
	"testing"

	"mknet/tests/lab/source"
	"mknet/tests/lab/suite"
)

func TestEachPartOfAPlanIsAppliedAndShown(t *testing.T) {
	suite.Quick(t)
	apply := source.Read(t, "apply_linux.go")
	goldenText := source.Read(t, "plan_test.go")
	for field := range reflect.TypeFor[Plan]().Fields() {
		part := "p." + field.Name
		if !apply.Uses("Apply", part) && !apply.Uses("ApplyGuard", part) {
			t.Errorf("Apply in apply_linux.go does not make %s", part)
		}
		if !goldenText.Uses("plan", part) {
			t.Errorf("planText.plan in plan_test.go does not print %s", part)
		}
	}
}
