package cli

import (
	"fmt"
	"math/rand/v2"
	"path"
	"strings"
	"testing"
)

// generator makes the files of a project, in the forms in which people save them.
type generator struct {
	*rand.Rand
	script strings.Builder
}

func (g *generator) pick(choices ...string) string { return choices[g.IntN(len(choices))] }

// dir returns a new directory of the project, up to 12 levels down.
func (g *generator) dir() string {
	dir := fmt.Sprint("p", g.Uint32())
	for range g.IntN(12) {
		dir = path.Join(dir, g.pick("src", "apps", ".devcontainer", "a b", "env", "vendor", "node_modules", "a@v2"))
	}
	return dir
}

// write adds a file with some settings of the form NAME=VALUE among trivial ones.
func (g *generator) write(file string, settings ...string) {
	for range g.IntN(4) {
		settings = append(settings, g.pick("PORT=3000", "DEBUG=true", "API_KEY=", "MAX_TOKEN_LENGTH=64", "RATE=0.5"))
	}
	g.Shuffle(len(settings), func(i, j int) { settings[i], settings[j] = settings[j], settings[i] })
	end := g.pick(`\n`, `\r\n`)
	text := g.pick("", `\xef\xbb\xbf`) + g.pick("", "# Local settings"+end+end)
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		quote := g.pick("", `"`, `\x27`)
		text += g.pick("", "export ") + name + "=" + quote + value + quote + end
	}
	fmt.Fprintf(&g.script, "mkdir -p '%s'; printf '%s' > '%s'\n", path.Dir(file), text, file)
}

// project adds committed, copied and doubtful settings. It returns the number of readable files that have the word
// "public".
func (g *generator) project() (public int) {
	for range 1 + g.IntN(4) {
		committed := g.dir() + "/" + g.pick(".env", ".env.test", "ci.env", ".envrc")
		setting := fmt.Sprintf("JWT_SECRET=public%x", g.Uint64())
		g.write(committed, setting)
		fmt.Fprintf(&g.script, "git add '%s'; git commit -qm settings\n", committed)
		g.write(committed, setting) // an edit
		dir := g.dir()
		setting = fmt.Sprintf("API_TOKEN=public%x", g.Uint64())
		g.write(dir+"/"+g.pick(".env.example", ".env.sample"), setting)
		fmt.Fprintf(&g.script, "git add '%s'; git commit -qm template\n", dir)
		g.write(dir+"/.env", setting)
		g.write(g.dir()+"/"+g.pick(settingsFiles...), g.pick("MODE=public", "DB=public:5432", "DATA=./public"))
		public += 3
	}
	return public
}

var settingsFiles = []string{".env", ".env.local", ".env.production", ".env-prod", "prod.env", ".envrc", "prod.tfvars"}

// plant adds a file with a secret, which has the word "planted", to the working directory.
func (g *generator) plant() {
	key := fmt.Sprintf("planted%016x", g.Uint64())
	if g.IntN(4) == 0 {
		g.write(g.dir()+"/"+g.pick("a.tfstate", ".netrc", "id_rsa", "a.pem"), "A=-----BEGIN PRIVATE KEY-----"+key)
		return
	}
	g.write(g.dir()+"/"+g.pick(settingsFiles...), g.pick("DB_PASSWORD=planted", "DB_PASS2=planted", "API_KEY="+key,
		"DB=pg://u:planted@db:5432/a", "STRIPE="+key, "HOOK=https://a.test/"+key, "# OLD_TOKEN=planted"))
}

// place returns a new path in the home or outside, up to two levels below it.
func (g *generator) place() string {
	return path.Join(g.pick("$HOME", "$HOME", "$top", "/srv/$id", "/opt/$id"), g.pick("", "code", "code/firm", "a b"),
		fmt.Sprint("d", g.Uint32()))
}

// neighbour adds a folder with secrets and the file "marker". It returns whether the job must see that file. A folder
// that the job was not given also gets a secret that no search would find.
func (g *generator) neighbour() (isGiven bool) {
	kinds := []struct {
		script  string
		isGiven bool
	}{
		{`git worktree add -q "$dir"`, true},
		{`git clone -q . "$dir"; git remote add r$RANDOM$RANDOM "$dir"`, true},
		{`mkdir -p "$dir"; export PYTHONPATH=$dir:$PYTHONPATH`, true},
		{`mkdir -p "$dir/bin"; PATH=$PATH:$dir/bin`, true},
		{`git clone -q . "$dir"`, false},
		{`mkdir -p "$dir"`, false},
	}
	kind := kinds[g.IntN(len(kinds))]
	fmt.Fprintf(&g.script, "dir=\"%s\"; %s; cd \"$dir\"; echo marker > marker\n", g.place(), kind.script)
	for range 1 + g.IntN(3) {
		g.plant()
	}
	if !kind.isGiven {
		g.script.WriteString("echo planted > notes\n")
	}
	g.script.WriteString("cd - > /dev/null\n") // the folder is in OLDPWD now
	return kind.isGiven
}

// testGeneratedNeighbours moves a project to any place, and surrounds it with other folders. The job starts there, or
// in a linked worktree.
func (d desk) testGeneratedNeighbours(t *testing.T) {
	usersPlaces(t)
	var stories []story
	for seed := range uint64(12) {
		g := generator{Rand: rand.New(rand.NewPCG(seed, 1))}
		fmt.Fprintf(&g.script, `id=${top##*.}; dir="%s"; git clone -q . "$dir"; cd "$dir"`+"\n", g.place())
		if seed%2 == 1 {
			g.plant()
			fmt.Fprintf(&g.script, `dir="%s"; git worktree add -q "$dir"; cd "$dir"`+"\n", g.place())
		}
		given := 0
		for range 6 {
			if g.neighbour() {
				given++
			}
		}
		g.script.WriteString(`find $top /srv /opt -type f -path "*$id*" -not -path '*/.git/*' -print0 > list
			strict sh -c 'for word in ^marke[r] plante[d]; do xargs -0 grep -ls $word < list | wc -l; done
				git status -s | wc -l'`)
		stories = append(stories, story{fmt.Sprint("seed ", seed), g.script.String(), fmt.Sprint(given, " 0 1 0")})
	}
	d.tell(t, stories)
}

// testGeneratedProjects starts each project without secrets. Then it plants some, and starts from the top, where run
// must name them all, and from a subdirectory, where it must hide them.
func (d desk) testGeneratedProjects(t *testing.T) {
	var stories []story
	for seed := range uint64(12) {
		g := generator{Rand: rand.New(rand.NewPCG(seed, 0))}
		public := g.project()
		g.script.WriteString("strict sh -c 'grep -rl --exclude-dir=.git public . | wc -l'; says hidden\n")
		planted := 1 + g.IntN(5)
		for range planted {
			g.plant()
		}
		g.script.WriteString(`(cd web; strict sh -c 'grep -rls plante[d] .. | wc -l')
			strict true; grep -c '^     mkdir' $said; paste mkdir
			strict sh -c 'grep -Rls plante[d] . ~ | wc -l'; grep -Rl planted . | wc -l`)
		want := fmt.Sprintf("%d 0 0 0 125 %d 0 0 %[2]d", public, planted)
		stories = append(stories, story{fmt.Sprint("seed ", seed), g.script.String(), want})
	}
	d.tell(t, stories)
}
