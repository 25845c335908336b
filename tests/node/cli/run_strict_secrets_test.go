package cli

import "testing"

func (d desk) testDefaultSecrets(t *testing.T) {
	const (
		logIn = `for f in .ssh/id .aws/credentials .aws/old .kube/config .netrc .cargo/credentials.toml .config/gcloud/a .pgpass; do
			mkdir -p ~/$(dirname $f); echo SECRET > ~/$f; done; export GH_TOKEN=SECRET DB_URL=pg://u:SECRET@db/a; `
		count = ` sh -c '{ grep -rsh SECRE[T] ~; env | grep SECRE[T]; } | wc -l'; `
	)
	d.tell(t, []story{
		{"no flag", logIn + "strict" + count + "says 'DB_URL (only its secret)'; says 'GH_TOKEN[,.].*--allow-env NAME$'; wc -l < $said", "0 0 1"},
		{"the old flag", logIn + "strict --hide-secrets" + count, "0 0"},
		{"turned off", logIn + "strict --show-secrets" + count + "strict --hide-secrets=false" + count, "10 0 10 0"},
		{"exceptions", logIn + "strict --allow-env GH_TOKEN --allow-write ~/.aws" + count, "3 0"},
		{"both flags", "strict --show-secrets --hide-secrets true; says 'not both'", "125"},
		{"places that variables name", `mkdir $top/c $top/d; echo SECRET | tee $top/k > $top/c/credentials.toml
			echo '{"auth": "SECRET"}' > $top/d/config.json
			export KUBECONFIG=$top/none:$top/k CARGO_HOME=$top/c DOCKER_CONFIG=$top/d
			strict grep -rs SECRET $top/k $top/c $top/d`, "2"},
		{"no copy is empty", logIn + `mkdir ~/keys; cp a ~/keys; cp a ~/key; cp a ../.env; cp a backup
			for f in ~/.netrc ~/.kube/config ../.env ~/key ~/keys/a; do strict --hide ~/key --hide ~/keys cp $f backup; done
			strict --hide ~/keys cp -r ~/keys web; cat backup`, "1 1 1 1 1 1 one"},
		{"a failure names them first", logIn + `strict curl -s https://b.example.com; grep -q -- --allow.b.example $said
			head -2 $said | grep -oE 'GH_TOKEN|DB_URL|/.ssh|/.pgpass' | sort
			! grep SECRET $said`, "6 /.pgpass /.ssh DB_URL GH_TOKEN"},
		{"a job can log in by itself", logIn + "strict sh -c 'echo own > ~/.netrc; cat ~/.netrc'; cat ~/.netrc", "own 0 SECRET"},
		{"a planted link", `echo 'token=a SECRET
SECRET' > ~/.bash_history; mkdir ~/.ssh; cp ~/.bash_history ~/.ssh/id
			ln -s ~/.bash_history .npmrc; ln -s ~/.ssh/id .yarnrc.yml
			strict grep -Rs SECRET ~`, "2"},
		{"a file of root", `echo 'registry=SECRET' | sudo tee $top/own > /dev/null; sudo chmod 600 $top/own; ln -s $top/own ~/.npmrc
			strict grep -s SECRET ~/.npmrc`, "2"},
	})
}

// testServersOfTools asks the real tools for their servers. Package secrets tests the formats of more tools.
func (d desk) testServersOfTools(t *testing.T) {
	const leaks = "; strict sh -c '! grep -rsh SECRE[T] ~'"
	d.tell(t, []story{
		{"npm", `printf 'registry=https://own.test/\n//own.test/:_authToken=SECRET\n' > ~/.npmrc
			strict npm config get registry` + leaks, "https://own.test/ 0 0"},
		{"npm in a project", `printf 'registry=https://own.test/\n//own.test/:_authToken=SECRET\n' > .npmrc
			strict true; paste mkdir; strict npm config get registry` + leaks, "125 https://own.test/ 0 0"},
		{"a project's token in a variable", "echo '//own.test/:_authToken=${NPM_TOKEN}' > .npmrc; strict true; silent", "0"},
		{
			"pip", `mkdir -p ~/.config/pip; printf '[global]\nindex-url = https://u:SECRET@own.test\n' > ~/.config/pip/pip.conf
			PYTHONPATH=$(echo /usr/share/python-wheels/pip-*) strict python3 -m pip config get global.index-url` + leaks,
			"https://own.test 0 0",
		},
		{"cargo", `mkdir ~/.cargo; printf '[registries.own]\nindex = "https://own.test/"\ntoken = "SECRET"\n' > ~/.cargo/config.toml
			strict cargo search --registry own a; grep -q 'deny  *own.test' $said` + leaks, "101 0"},
		{"git", `git config --global url.https://u:SECRET@own.test/.insteadOf https://public.test/
			strict git ls-remote --get-url https://public.test/a` + leaks, "https://own.test/a 0 0"},
		{"a file in a hidden directory", `mkdir ~/.aws; echo SECRET > ~/.aws/credentials
			printf 'endpoint_url=https://own.test\naws_session_token=SECRET\n' > ~/.aws/config
			strict head -1 ~/.aws/config` + leaks, "endpoint_url=https://own.test 0 0"},
		{"a home without an overlay", `printf 'registry=own\n_auth=SECRET\n' > $top/rc
			NPM_CONFIG_USERCONFIG=$top/rc strict cat $top/rc`, "registry=own _auth= 0"},
		{"kubectl gets an error", `mkdir ~/.kube; echo SECRET > ~/.kube/config; strict cat ~/.kube/config
			grep -o 'Permission denied' $said`, "1 Permission denied"},
		{"a login during the run", `echo registry=own > ~/.npmrc; begin sh -c '$pause; cat ~/.npmrc'
			echo _auth=SECRET >> ~/.npmrc; finish`, "registry=own 0"},
	})
}

func (d desk) testSecretsOfGit(t *testing.T) {
	const (
		logIn = `git remote add o https://u:SECRET@own.test/a; git config http.extraHeader 'Authorization: SECRET'; `
		looks = `'git remote get-url o; ! grep -rsh SECRE[T] $top/home'`
	)
	d.tell(t, []story{
		{"the server stays", logIn + "export top; strict sh -c " + looks + "; silent", "https://own.test/a 0"},
		{"after the user's save", logIn + `begin sh -c 'git status -s; $pause; cat .git/config*' > out
			git config user.name Other; cp .git/config .git/config.lock
			finish; grep -c -e own.test -e SECRET out; silent`, "1"},
		{"it stays read-only", logIn + `strict git commit -q --allow-empty -m two; says 'add --allow-write .git$'
			says 'hidden from.*/.git/config'`, "128"},
		{
			"a linked worktree", logIn + "export top; git worktree add -q ~/a/b/t; cd ~/a/b/t; strict sh -c " + looks,
			"https://own.test/a 0",
		},
		{"a submodule", `git submodule -q add $PWD sub; (cd sub; ` + logIn + `); export top
			strict env -C sub sh -c ` + looks, "https://own.test/a 0"},
		{"a project outside the home", logIn + `mv ~/project $top; cd $top/project/web
			begin sh -c '$pause; grep -c SECRE[T] ../.git/config'
			git config user.name Other; finish; ! says warning`, "0 1"},
		{"an include", `printf '[http]\nextraheader = SECRET\n' > $top/login; git config include.path $top/login
			strict grep SECRET $top/login`, "1"},
		{"an include opens no hidden file", `mkdir ~/.ssh; printf 'token=a\nSECRET\n' > ~/.ssh/id
			git config include.path ~/.ssh/id; strict grep -s SECRET ~/.ssh/id`, "2"},
		{"the right to commit stops the start", logIn + `strict --allow-write .git touch ran; [ ! -e ran ]; says 'token in .*/config'
			paste git; export top
			strict --allow-write .git sh -ec 'git commit -q --allow-empty -m two; ! grep -rsh SECRE[T] $top'
			git -C ../project pull -q $PWD; git -C ../project log -1 --format=%s`, "125 0 two"},
		{"its second way on", logIn + "strict --allow-write .git grep -c SECRET .git/config; paste mknetd", "125 2"},
		{"so does an include", `printf '[http]\nextraheader = SECRET\n' | tee $top/login > .git/login
			git config include.path login; strict --allow-write .git true; git config include.path $top/login
			strict --allow-write .git sh -c 'git commit -q --allow-empty -m two && ! git config -l | grep SECRE[T]'`, "125 0"},
		{"and a submodule", `git submodule -q add $PWD sub; (cd sub; ` + logIn + `)
			strict --allow-write .git true; strict --allow-write .git/config true; strict true`, "125 125 0"},
		{"and a linked worktree", logIn + `git worktree add -q ~/t; cd ~/t/web; strict --allow-write .git true
			paste git; strict --allow-write .git git commit -q --allow-empty -m two; ls`, "125 0 f"},
		{"a token that comes later", `begin --allow-write .git sh -c '$pause; until [ -L .git/config ]; do sleep 0.02; done
			! git config -l | grep SECRE[T]'; ` + logIn + "finish", "0"},
		{"a flag shows it", logIn + `for flag in --show-secrets --show-secrets=.git/config --allow-write=.git/config; do
			strict --allow-write .git $flag sh -c 'git config user.name Job; git remote get-url o | grep -c SECRET'; done
			strict --show-secrets=.git/config grep -c SECRET .git/config`, "1 0 1 0 1 0 2 0"},
		{"a repository deep in the project", `git clone -q . a1/b/c; (cd a1/b/c; ` + logIn + `); export top
			strict env -C a1/b/c sh -c ` + looks, "https://own.test/a 0"},
		{"below a closed directory", logIn + `chmod 700 ~
			sudo env -u SUDO_UID mknetd run --strict grep -c -e SECRET -e own.test .git/config 2> $said`, "1"},
	})
}

func (d desk) testSecretsBesideTheProject(t *testing.T) {
	const leaks = "; strict sh -c '! grep -rsh SECRE[T] ~'"
	d.tell(t, []story{
		{"another project", `git init -q ~/b; git -C ~/b remote add o https://SECRET@own.test
			echo SECRET > ~/b/.env` + leaks, "0"},
		{"one further up", `mkdir ~/b ~/code; echo SECRET > ~/b/.env
			mv ~/project ~/code; cd ~/code/project` + leaks, "0"},
		{
			"a shell's variables", `printf 'if true; then export GH_TOKEN=SECRET A=kept; fi\n' > ~/.bashrc
			GH_TOKEN=passed strict --allow-env GH_TOKEN bash -c '. ~/.bashrc; echo $GH_TOKEN $A'` + leaks,
			"passed kept 0 0",
		},
		{"scripts without a secret", `echo 'use flake' > .envrc; git add .; echo A=1 > build.env; echo '# a' > .npmrc
			strict true; silent`, "0"},
		{"scripts with one", `for f in .envrc prod.env; do echo API_KEY=SECRET > $f
			strict true; rm $f; done`, "125 125"},
		{"a committed one", `echo API_KEY=test > ci.env; git add .; git commit -qm env
			cd web; strict cat ../ci.env`, "API_KEY=test 0"},
		{"a save outside the home", `mkdir $top/kube; export KUBECONFIG=$top/kube/config; echo SECRET > $KUBECONFIG
			begin sh -c ': > $sync/paused; until [ -e $sync/go ]; do cat $KUBECONFIG 2> /dev/null; done
				touch $KUBECONFIG.new'
			for n in $(seq 50); do sed -i s/a/b/ $KUBECONFIG; sleep 0.01; done; finish; ! says warning`, "1"},
	})
}

func (d desk) testWritableSecrets(t *testing.T) {
	const tracked = "echo public > .env; git add .env; git commit -qm env; "
	d.tell(t, []story{
		{"each kind stops the start", `mkdir -p apps/web; for f in .env .env.local .env.production .env.swp apps/web/.env; do
			echo SECRET > $f; strict touch ran; says "$f in a writable"; rm $f; done; [ ! -e ran ]`, "125 125 125 125 125"},
		{"the first way on", `mkdir "it's \$a"; echo SECRET | tee .env > "it's \$a/.env"; strict true; paste mkdir
			cp .env $(readlink .env).bak; strict sh -c '! grep -Rs SECRE[T] . ~'; cat .env it*/.env`, "125 0 SECRET SECRET"},
		{"the second way on", `mkdir 'a b'; echo SECRET | tee .env > 'a b/.env'
			strict --allow a.example.com sh -c 'cat .env "a b/.env"'; paste mknetd`, "125 SECRET SECRET"},
		{"a path of --hide", "for p in a web; do strict --hide $p cat a web/f; paste mknetd; done", "125 one one 125 one one"},
		{"a moved directory", "cp -r web own; strict --hide own true; paste mkdir; strict --hide own cat own/f; cat own/f", "125 1 one"},
		{"in another writable directory", `mkdir ~/.cargo; echo SECRET > ~/.cargo/credentials.toml
			strict --allow-write ~/.cargo true; paste mkdir
			strict --allow-write ~/.cargo cat ~/.cargo/credentials.toml`, "125 1"},
		{"below a closed directory", `echo SECRET > .env.production; chmod 700 ~
			sudo env -u SUDO_UID mknetd run --strict cat .env.production 2> $said || echo $?`, "125"},
		{"a committed one", tracked + "strict cat .env; cd web; strict cat ../.env; silent", "public 0 public 0"},
		{"a filled template", tracked + "echo SECRET > .env; strict true", "125"},
		{"no secrets", "cp a .env.example; git add .; : > .env.local; mkdir .env; strict true; silent", "0"},
		{"a local clone", "git clone -q . ~/clone; strict --hide ~/clone git show @:a", "one 0"},
		{"a hidden backup", "mkdir ~/b; cp a ~; ln ~/a ~/b; strict --hide ~/b --allow-write ~/a true; cat ~/a ~/b/a", "0 one one"},
		{"a link in place of git's copy", `echo SECRET > ~/.netrc; export n; for n in $(seq 4 12); do rm -f $sync/*
			begin --allow-write .git sh -c 'ln -sf /proc/self/fd/$n$HOME/.netrc .git/mknet/config; $pause
				until [ -L .git/config ]; do sleep 0.02; done; cat .git/config' >> $said; git config user.name $n; finish
			done; grep -c SECRET $said || true`, "0"},
	})
}

func (d desk) testLateSecrets(t *testing.T) {
	const logIn = "mkdir -p ~/.aws ~/.config/gh; echo SECRET | tee ~/.npmrc ~/.aws/key > ~/.config/gh/hosts.yml; "
	d.tell(t, []story{
		{"in the home", `mkdir ~/.config; begin sh -c '$pause; cat ~/.npmrc; grep -r SECRET ~'; ` + logIn + "finish", "1"},
		{"after the job's own", `begin sh -c 'echo own > ~/.npmrc; cat ~/.npmrc; rm ~/.npmrc; $pause; cat ~/.npmrc'; ` + logIn + "finish", "own 1"},
		{"a replaced one", logIn + `begin sh -c '$pause; grep -r SECRET ~'; rm -r ~/.npmrc ~/.aws ~/.config; ` + logIn + "finish", "1"},
		{"in the project", `begin sh -c '$pause'; echo SECRET > .env; finish; says '.env" was written'`, "0"},
		{"the job's own .env", "strict sh -c 'cp a .env; sleep 0.3; cat .env'", "one 0"},
		{"a venv", "strict mkdir .env; strict cp a .env/; silent", "0 0"},
		{"elsewhere", `mkdir $top/d; export GIVEN=$top/d KUBECONFIG=$top/d/kube/config
			begin sh -c '$pause; while [ -r $KUBECONFIG ]; do sleep 0.02; done'
			mkdir $top/d/kube; echo SECRET > $KUBECONFIG; finish; says 'for a moment'`, "0"},
		{"above a subdirectory", "echo SECRET > .env; cd web; strict cat ../.env", "1"},
		{"public keys", `mkdir ~/.ssh; echo SECRET > ~/.ssh/id; echo public > ~/.ssh/id.pub; ln -s id ~/.ssh/link.pub
			strict sh -c 'cat ~/.ssh/*'`, "public 0"},
	})
}

func (d desk) testAdvice(t *testing.T) {
	const none = "; grep -c -e '--allow-.* /' $said || true"
	serveUnix(t, d.home+"/advice/tmux-1/default")
	serveUnix(t, d.home+"/advice/engine")
	d.tell(t, []story{
		{"settings in the home", "mkdir ~/.codex; strict touch ~/.bashrc ~/.codex/config.toml; says .bashrc" + none, "0 0"},
		{"a directory of PATH", "mkdir $top/bin; PATH=$top/bin:$PATH strict touch $top/bin/ls" + none, "1 0"},
		{"above the home", "strict touch $top/new" + none, "1 0"},
		{"a hidden file", "mkdir $top/keys; cp a $top/keys; strict --hide $top/keys cat $top/keys/a" + none, "1 0"},
		{"tmux", "strict false $top/../advice/tmux-1/default" + none, "1 0"},
		{"Docker", "DOCKER_HOST=unix://$top/../advice/engine strict false $top/../advice/engine" + none, "1 0"},
		{"another socket", "strict false $top/../advice/engine" + none, "1 1"},
	})
}
