package config

import "testing"

func TestRateOfQueries(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	const cluster = "kubernetes: {kubeconfig: /etc/kubeconfig}\n"
	for _, c := range []struct {
		file  string
		flags map[string]string
		want  int
	}{
		{"", nil, 500},
		{cluster, nil, 8000},
		{cluster + "names: {keep: 1m, rate: }", nil, 8000},
		{cluster + "names: {rate: 500}", nil, 500},
		{cluster + "names.rate: 0", nil, 0},
		{cluster, map[string]string{"names.rate": "500"}, 500},
	} {
		got, err := parse("file", []byte(c.file), c.flags)
		if err != nil || got.Names.Rate != c.want {
			t.Errorf("%q with %v: got %d, %v; want %d", c.file, c.flags, got.Names.Rate, err, c.want)
		}
	}
}
