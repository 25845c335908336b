package doctor

import "testing"

func TestProgramVersionIgnoresTheWording(t *testing.T) {
	for output, want := range map[string]string{
		"CNI plugin mk-cni 0.11+5.g155e755d\nCNI protocol versions supported: 1.0.0": "0.11+5.g155e755d",
		"mk-shim version dev":                "dev",
		"mk-agent, release 0.12 (linux/arm)": "0.12",
		"mk-cni 0.13":                        "0.13",
		"CNI ptp plugin v1.9.0\nmk-cni 0.13": "",
		"mk-shim: unknown flag: --version":   "",
	} {
		if got := programVersion(t.Context(), "echo", output); got != want {
			t.Errorf("%q gives the version %q, want %q", output, got, want)
		}
	}
}
