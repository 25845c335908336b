package cli

import (
	"flag"
	"maps"
	"net/http"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// publishPackages writes the package "dep" for each tool into ~/www.
const publishPackages = `git config --global user.name dev; git config --global user.email dev@example.com
mkdir -p www/example.com/dep/@v source; cd source
zip() { python3 -c 'import sys, zipfile; z = zipfile.ZipFile(sys.argv[1], "w"); [z.write(f) for f in sys.argv[2:]]; z.close()' "$@"; }

mkdir package; echo '{"name": "dep", "version": "1.0.0"}' > package/package.json
echo 'console.log("built")' > package/index.js; tar czf ../www/dep.tgz package

info=dep-1.dist-info; mkdir $info; touch $info/RECORD; echo 'print("built")' > dep.py
printf 'Metadata-Version: 2.1\nName: dep\nVersion: 1\n' > $info/METADATA
printf 'Wheel-Version: 1.0\nRoot-Is-Purelib: true\n' > $info/WHEEL; zip ../www/dep-1-py3-none-any.whl dep.py $info/*

module=example.com/dep@v1.0.0 proxy=../www/example.com/dep/@v/v1.0.0; mkdir -p $module; echo 'package dep' > $module/dep.go
echo 'module example.com/dep' | tee $module/go.mod > $proxy.mod; echo '{"Version": "v1.0.0"}' > $proxy.info; zip $proxy.zip $module/*

git init -q dep; mkdir dep/src; echo 'pub const WORD: &str = "built";' > dep/src/lib.rs
printf '[package]\nname = "dep"\nversion = "1.0.0"\n' > dep/Cargo.toml
git -C dep add .; git -C dep commit -qm built; git clone -q --bare dep ../www/dep.git; git -C ../www/dep.git update-server-info

mkdir -p ../www/com/example/parent/1; echo '<project><modelVersion>4.0.0</modelVersion><groupId>com.example</groupId>
<artifactId>parent</artifactId><version>1</version><packaging>pom</packaging></project>' > ../www/com/example/parent/1/parent-1.pom
echo '<script>document.write("bui" + "lt\n")</script>' > ../www/page.html`

var builds = map[string]string{
	"npm": `echo '{"scripts": {"build": "node -r dep -e 0"}}' > package.json
		npm install --no-audit $SITE/dep.tgz; npm run build`,
	"pip": `python3 -m venv --without-pip env; PYTHONPATH=$(echo /usr/share/python-wheels/pip-*) \
		env/bin/python -m pip install --no-index $SITE/dep-1-py3-none-any.whl; env/bin/python -m dep`,
	"a virtual environment": `python -m dep`,
	"go": `export GOPROXY=$SITE GOSUMDB=off; go mod init app; echo 'package app; import _ "example.com/dep"' > app.go
		go get example.com/dep@v1.0.0; go build; echo built`,
	"cargo": `cargo init -q --name app; echo "dep = {git = '$SITE/dep.git'}" >> Cargo.toml
		echo 'fn main() { println!("{}", dep::WORD) }' > src/main.rs; CARGO_NET_GIT_FETCH_WITH_CLI=true cargo run -q`,
	"git": `git clone -q $SITE/dep.git .; git commit -q --allow-empty -m more; git pull -q --rebase; git log --format=%s`,
	"a Python pool": `printf '%s\n' 'import multiprocessing' 'if __name__ == "__main__":' \
		'    with multiprocessing.get_context("forkserver").Pool(1) as p: print(*p.map(str.lower, ["BUILT"]))' > pool.py; python3 pool.py`,
	"tmux": `tmux new-session -d 'echo built > out; tmux wait-for -S done; sleep 1000'; tmux wait-for done; cat out`,
}

var allTools = flag.Bool("all-tools", false, "also test the large programs of tests/real/twokernel/tool-packages.txt")

var largeTools = map[string]string{
	"Maven": `echo "<settings><mirrors><mirror><id>site</id><mirrorOf>*</mirrorOf><url>$SITE</url></mirror></mirrors></settings>" > s.xml
		echo '<project><modelVersion>4.0.0</modelVersion><artifactId>app</artifactId><parent><groupId>com.example</groupId>
		<artifactId>parent</artifactId><version>1</version></parent></project>' > pom.xml
		mvn -q -s s.xml validate; test -s ~/.m2/repository/com/example/parent/1/parent-1.pom; echo built`,
	"PostgreSQL": `PATH=$(echo /usr/lib/postgresql/*/bin | tr ' ' :):$PATH; initdb --no-sync -A peer data > /dev/null
		pg_ctl -t 3000 -D data -o '-k /tmp' -l log start; psql -h /tmp -d postgres -Atc "select 'built'"`,
	// Chromium tries HTTPS first, and --dump-dom fails if that takes over 3 s. An emulated CPU can be so slow.
	"Chromium": `chromium --headless --no-sandbox --disable-gpu --dump-dom \
		--disable-features=HttpsUpgrades,HttpsFirstBalancedModeAutoEnable $SITE/page.html`,
}

func TestBuildsInStrictMode(t *testing.T) {
	suite.Slow(t)
	sdk := netlab.Run(t, "go", "env", "GOROOT")
	d := newDesk(t)
	d.do(t, "mkdir sdk; "+publishPackages+`
		python3 -m venv --without-pip ~/venvs/shop; cp dep.py ~/venvs/shop/lib/*/site-packages`)
	netlab.Run(t, "mount", "--bind", "-o", "ro", sdk, d.home+"/sdk") // the user's own Go
	t.Cleanup(func() { netlab.Must(t, unix.Unmount(d.home+"/sdk", unix.MNT_DETACH)) })
	l := d.listenOutside(t, 80)
	go func() { _ = http.Serve(l, http.FileServer(http.Dir(d.home+"/www"))) }()

	tools := maps.Clone(builds)
	if *allTools {
		maps.Copy(tools, largeTools)
	}
	buildAll := func(t *testing.T) {
		for tool, script := range tools {
			t.Run(tool, func(t *testing.T) {
				const run = `. venvs/shop/bin/activate; PATH=~/sdk/bin:$PATH; cd $(mktemp -d -p .)
					SITE=http://a.example.com mknetd run --strict --allow a.example.com:80 sh -ec "$0"`
				out, complaints := wantStatus(t, d.shell(t, "-c", run, script), 0)
				t.Log(complaints) // Chromium ends with 0 also if it fails
				netlab.Contains(t, out, "built\n")
			})
		}
	}
	t.Run("without caches", buildAll)
	d.do(t, "mkdir .cache .npm .cargo go go/pkg")
	t.Run("with caches", buildAll)
	if left := d.do(t, "find .cache .npm .cargo go/pkg -mindepth 1"); left != "" {
		t.Errorf("the builds have changed the user's caches:\n%s", left)
	}
}
