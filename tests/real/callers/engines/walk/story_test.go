package walk

import (
	"slices"
	"testing"
)

// tell returns the kinds and commands of a walk, without an engine.
func tell(plan Plan) (kinds []Kind, commands []string) {
	s := newStory(plan)
	for range plan.Steps {
		next := s.next()
		s.apply(next)
		kinds = append(kinds, next.kind)
		commands = append(commands, s.command(next, onMknet))
	}
	return kinds, commands
}

func TestShortWalksHaveEachKind(t *testing.T) {
	for _, engine := range []string{"docker", "podman"} {
		kinds, _ := tell(Short(engine))
		if missing := except(deck(engine), kinds...); len(missing) > 0 {
			t.Errorf("the short walk of %s lacks %q: choose another seed", engine, missing)
		}
	}
}

// A replay may have fewer steps than the walk that has failed.
func TestSeedRepeatsItsSteps(t *testing.T) {
	for seed := range uint64(50) {
		_, long := tell(Plan{Engine: "docker", Seed: seed, Steps: 500})
		_, again := tell(Plan{Engine: "docker", Seed: seed, Steps: 100})
		_, other := tell(Plan{Engine: "docker", Seed: seed + 2, Steps: 100})
		if !slices.Equal(long[:100], again) || slices.Equal(again, other) {
			t.Errorf("seed %d does not decide the steps", seed)
		}
	}
}
