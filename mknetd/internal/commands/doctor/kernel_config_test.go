package doctor

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestAdviceAgreesWithKernelConfig(t *testing.T) {
	advice := []string{tunFix.text, namespaceFix.text, iptablesFix.text}
	for _, f := range slices.Concat(features, features6, nftFeatures, []feature{nfTables, table6, programs}) {
		advice = append(advice, f.fix.text)
	}
	for _, e := range slices.Concat(extensions, extensions6) {
		advice = append(advice, module(e.module, e.option).text)
	}
	option := regexp.MustCompile(`CONFIG_\w+`)
	named := option.FindAllString(strings.Join(advice, " "), -1)

	file, err := os.ReadFile("../../../../deploy/kernel.config")
	if err != nil {
		t.Fatal(err)
	}
	listed := []string{"CONFIG_DEBUG_INFO_BTF"} // only for old kernels, so it is in a comment
	for _, section := range strings.Split(string(file), "\n## ")[1:] {
		// Without the first section doctor does not run.
		needed := !strings.HasPrefix(section, "Every program") && !strings.HasPrefix(section, "Optional")
		for line := range strings.Lines(section) {
			name, ok := strings.CutSuffix(strings.TrimPrefix(strings.TrimSpace(line), "# "), "=y")
			if !ok {
				continue
			}
			listed = append(listed, name)
			if name == "CONFIG_NET_SCHED" && !strings.HasPrefix(section, "Child kernels") {
				t.Errorf("kernel.config has %s only for another feature, but the ADD of a child needs it", name)
			}
			// The check multikernel tries vsock. On other hosts a child may use a Unix socket.
			if needed && name != "CONFIG_VSOCKETS" && !slices.Contains(named, name) {
				t.Errorf("kernel.config has %s, but doctor never names it", name)
			}
		}
	}
	for _, name := range named {
		if !slices.Contains(listed, name) {
			t.Errorf("doctor names %s, but kernel.config lacks it", name)
		}
	}
}
