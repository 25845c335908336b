package shim

import (
	"testing"

	"mknet/shim/mkshim"
	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// namings has the ways to name an endpoint, for mkshim and for mk-shim.
var namings = map[string]func(*guest) (api.Selector, []string){
	"generation": func(g *guest) (api.Selector, []string) { return api.Selector{Generation: g.ep.Generation}, nil },
	"attachment": func(g *guest) (api.Selector, []string) {
		a := g.ep.Attachment
		flags := []string{"--endpoint=", "--network", a.Network, "--container-id", a.ContainerID, "--ifname", a.IfName}
		return api.Selector{Attachment: a}, flags
	},
	"namespace": func(g *guest) (api.Selector, []string) { return byPath(g.pod.Path()) },
}

func byPath(path string) (api.Selector, []string) {
	return api.Selector{NetnsPath: path}, []string{"--endpoint=", "--netns", path}
}

func (s *shim) mustSayGone(t *testing.T, want int) (said string) {
	t.Helper()
	code, said := s.end(t)
	if last := s.lastEvent(t).String(); code != want || last != "leaving/gone" {
		t.Errorf("mk-shim ends with %d and %s, want %d and leaving/gone:\n%s", code, last, want, said)
	}
	return said
}

func (e *embedded) mustSayGone(t *testing.T, want int) {
	t.Helper()
	e.mustEnd(t, want)
	if got := e.status.Load().Offline; got.Cause != "gone" {
		t.Errorf("Run ends with %+v, want the cause gone", got)
	}
}

// newShimsMustSayGone starts mk-shim and mkshim.Run. Their messages must have the words.
func (g *guest) newShimsMustSayGone(t *testing.T, sel api.Selector, flags []string, words ...string) {
	t.Helper()
	netlab.Contains(t, g.startShim(t, flags...).mustSayGone(t, 3), words...)
	e := g.embed(t, func(c *mkshim.Config) { c.Endpoint = sel })
	e.mustSayGone(t, 3)
	netlab.Contains(t, e.err.Error(), words...)
}

func testShimSaysThatItsEndpointIsGone(t *testing.T, n *node.Node) {
	for name, naming := range namings {
		t.Run(name, func(t *testing.T) {
			g := newGuest(t, n, name)
			sel, flags := naming(g)
			g.boot(t)
			first := g.startShim(t, flags...)
			first.waitFor(t, "connected")
			node.WantCode(t, n.Del(t, g.ep), 11, "is alive")
			g.newShimsMustSayGone(t, sel, flags)
			g.unbind(t) // completes the DEL
			first.mustSayGone(t, 13)
			g.newShimsMustSayGone(t, sel, flags)
		})
	}
	t.Run("nonce", func(t *testing.T) {
		g := newGuest(t, n, "nonce")
		nonce := netlab.WriteFile(t, g.bind(t))
		netlab.Must(t, n.Del(t, g.ep))
		g.startShim(t, "--nonce-file", nonce).mustSayGone(t, 3)
	})
	t.Run("no namespace at the path", func(t *testing.T) {
		g := newGuest(t, n, "path")
		for _, path := range []string{g.dir + "/missing", netlab.WriteFile(t, "")} {
			sel, flags := byPath(path)
			g.newShimsMustSayGone(t, sel, flags, path)
		}
	})
}
