package cli

import "testing"

func (d desk) testSettingsFiles(t *testing.T) {
	const tracked = "echo API_KEY=dummy > .env; git add .env; git commit -qm env; "
	d.tell(t, []story{
		{"a variable", `MAX_TOKEN_LENGTH=64 USE_TOKEN=true SSH_KEY_PATH=/a/id strict printenv MAX_TOKEN_LENGTH USE_TOKEN SSH_KEY_PATH
			silent`, "64 true /a/id 0"},
		{"a lost variable has one line", `PRIMARY_KEY=id DB_PASSWORD=1234 strict --report r.md true; wc -l < $said
			says 'PRIMARY_KEY.*add --allow-env NAME$'; says DB_PASSWORD; grep -c PRIMARY_KEY r.md`, "0 1 1"},
		{"a committed variable", tracked + "API_KEY=dummy strict printenv API_KEY; API_KEY=other strict printenv API_KEY", "dummy 0 1"},
		{"an edit of that file", tracked + "echo PORT=1 >> .env; strict cat .env; silent", "API_KEY=dummy PORT=1 0"},
		{"a doubtful edit", tracked + "echo THEME=dark >> .env; strict cat .env; strict --allow-write .git git commit -qam a", "1 128"},
		{"a doubtful file is hidden", `for f in .env .env-prod web/prod.env .envrc a.tfvars .env.example; do echo DB=hunter2 > $f; done
			GH_TOKEN=a strict sh -c '! grep -rs hunte[r] . && test -s .env'; wc -l < $said
			grep -oE 'GH_TOKEN|~/project/' $said | wc -l; says 'add --allow-env NAME or --show-secrets=PATH$'`, "0 1 7"},
		{"it stays whole", "echo DB=hunter2 > .env; strict sh -c 'echo a > .env || rm .env'; cat .env", "1 DB=hunter2"},
		{"a template stops no start", "echo API_KEY=SECRET > .env.example; strict cat .env.example", "1"},
		{"other secrets of a project", `key() { ssh-keygen -qN '' -t ed25519 -f $1; rm $1.pub; }
			for f in .env-prod a.tfvars a.tfstate .netrc A.KEY a.p12 id_ed25519 deploy_key web/a.pem; do
				echo "password = dark$f" > $f; [[ $f != *[_/]* ]] || { rm $f; key $f; }
				strict true; git add $f; strict cp $f b
			done | sort | uniq -c`, "9 0 9 125"},
		{"public keys", `ssh-keygen -qN '' -t ed25519 -f id_a; rm id_a; echo '-----BEGIN CERTIFICATE-----' | tee a.pem > a.key
			cp a keyboard; strict cp id_a.pub a.pem a.key keyboard web; silent`, "0"},
		{"a secret in it", tracked + "echo DB_PASSWORD=dark >> .env; strict cat .env", "125"},
		{"git's line ends", tracked + "git config core.autocrlf true; rm .env; git checkout -q .env; strict true", "0"},
		{"a copied template", "echo API_KEY=dummy | tee .env.example > web/.env; strict true; git add .env.example; strict cat web/.env", "125 API_KEY=dummy 0"},
		{"a planted template", `echo API_KEY=SECRET > ../.env; ln -s ../.env .env.example; ln -s .. up
			strict cat ../.env`, "1"},
		{"direnv", `echo 'export MAX_TOKEN_LENGTH="512"' > .envrc; strict true; silent`, "0"},
		{"UTF-16", `for f in .env prod.env; do for line in PORT=3000 API_KEY=SECRET; do
			echo $line | iconv -t utf-16 > $f; strict true; done; rm $f; done`, "0 125 0 125"},
		{"other people's fixtures", `for marker in node_modules/.package-lock.json .venv/lib/site-packages/a-1.dist-info/RECORD \
			.go/mod/cache/download/a vendor/modules.txt; do
				dir=$(echo $marker | grep -oE '.*(modules|packages|mod|vendor)/'); mkdir -p $dir/a
				echo API_KEY=fixture > $dir/a/.env; strict true; install -D a $marker; strict true
			done`, "125 0 125 0 125 0 125 0"},
		{"Go's cache under any name", `mkdir -p c/a@v1.0.0 c/cache/download; echo API_KEY=fixture > c/a@v1.0.0/.env; strict true`, "0"},
		{"Go's own download of a toolchain", `mkdir go1.27; echo API_KEY=fixture > go1.27/.env; strict true
			: > go1.27/.unpacked-success; strict true`, "125 0"},
		{"a name or a marker alone", `for dir in a@v2 web/.git index.crates.io-1 src; do
			mkdir -p $dir; : > $dir/modules.txt; echo API_KEY=SECRET > $dir/.env
			strict true; rm -r $dir; done`, "125 125 125 125"},
		{"another writable directory", `mkdir -p $top/out/a/b; echo SECRET > $top/out/a/b/.env
			strict --allow-write $top/out true`, "125"},
	})
}

func (d desk) testOtherRepositories(t *testing.T) {
	const (
		lib = `git init -q ~/lib; mkdir -p ~/lib/{bin,x/y}; echo code > ~/lib/a; echo SECRET | tee ~/lib/.env > ~/lib/x/y/.env; `
		// reads prints the code, and no secret.
		reads = " sh -c 'cat ../lib/a && ! grep -rs SECRET ../lib'"
	)
	d.tell(t, []story{
		{"it is hidden as a whole", lib + "git clone -q --bare . ~/b.git; strict sh -c 'cat ../lib/a ../lib/x/y/.env ../b.git/HEAD'", "1"},
		{"a failure names no file of it", lib + `mkdir ~/blog; echo SECRET > ~/blog/.env; strict true; silent
			strict false; wc -l < $said; ! grep -e lib -e blog $said`, "0 1 1"},
		{"a build that depends on it", lib + `printf 'out: ../lib/a\n\t@cp $< $@\n' > Makefile
			strict make; says 'sees only its project.*add --show-secrets=PATH$'
			strict --show-secrets=../lib make; cat out`, "2 0 code"},
		{"the flag for a named path", lib + `strict cat ../lib/a; says "add --show-secrets=$HOME/lib\. "`, "1"},
		{"no flag twice", lib + `strict --show-secrets=../lib/a false ../lib/a; strict --hide ../lib cat ../lib/a
			! grep 'add --.*/lib' $said`, "1 1"},
		{"a shown part", lib + "strict --show-secrets=../lib/a sh -c 'cat ../lib/a && ! cat ../lib/x/y/.env'", "code 0"},
		{"PATH leads into it", lib + "PATH=$PATH:~/lib/bin strict" + reads, "code 0"},
		{"a link in PATH", lib + "mkdir ~/bin; ln -s ../lib/a ~/bin; PATH=$PATH:~/bin strict" + reads, "code 0"},
		{"a flag leads into it", lib + "strict --allow-write ../lib/bin" + reads, "code 0"},
		{"--show-secrets leads into it", lib + "strict --show-secrets=../lib" + reads + `
			says lib/x/y/.env; strict --show-secrets=../lib --show-secrets=../lib/.env cat ../lib/.env`, "code 0 SECRET 0"},
		{"a remote", lib + "git remote add o ../lib; strict" + reads, "code 0"},
		{"linked settings", lib + "mv ~/.gitconfig ~/lib; ln -s lib/.gitconfig ~; strict git config user.name", "dev 0"},
		{"borrowed objects", "git clone -q --shared . ~/b; cd ~/b; git remote remove origin; strict git show @:a", "one 0"},
		{"a tool in a dot directory", lib + "mv ~/lib ~/.nvm; strict cat ~/.nvm/a", "code 0"},
		{"a job cannot open it for the next", lib + `git remote add o host:a; export PATH=$PATH:$PWD/bin:$PWD/tools; cd web
			strict --allow-write .. sh -ec 'git init -q; git remote add o ~/lib; cd ..; ln -s ../lib host:a; ln -s ../lib bin
				mkdir tools; ln -s ~/lib/a tools; git config -f .gitmodules submodule.a.url ~/lib'
			strict --allow-write .. cat ~/lib/a; strict cat ~/lib/a`, "0 1 1"},
	})
}

func (d desk) testShownSecrets(t *testing.T) {
	const (
		logIn = "mkdir ~/.aws; echo _auth=SECRET | tee ~/.npmrc ~/.netrc ~/.aws/key > ~/.aws/other; "
		// tries prints the file $f, and then fails in each way to change it.
		tries = `; export f; strict --show-secrets=$f sh -c 'cat $f; echo job >> $f || sed -i s/S/job/ $f || rm $f'; cat $f`
		same  = "_auth=SECRET 1 _auth=SECRET"
	)
	d.tell(t, []story{
		{"in the home", logIn + "f=~/.npmrc" + tries, same},
		{"in a hidden directory", logIn + "f=~/.aws/key" + tries, same},
		{"in the project", "f=.env; echo _auth=SECRET > $f" + tries, same},
		{"above it", "f=../.env; echo _auth=SECRET > $f" + tries, same},
		{"a moved file", `echo API_KEY=SECRET > .env; strict true; paste mkdir
			strict --show-secrets=.env sh -c 'cat .env; echo job >> .env'`, "125 API_KEY=SECRET 2"},
		{"no other secret", logIn + `GH_TOKEN=SECRET strict --show-secrets=~/.npmrc --show-secrets=~/.aws/key \
			sh -c '{ grep -rsh SECRE[T] ~; env | grep SECRE[T]; } | wc -l'`, "2 0"},
		{"a directory", logIn + "strict --show-secrets=~/.aws sh -c 'grep -rsh SECRE[T] ~ | wc -l; touch ~/.aws/new'", "2 1"},
		{"no advice to write it", `mkdir $top/keys; cp a $top/keys; strict --show-secrets=$top/keys false $top/keys/a
			silent`, "1"},
		{"the values of a switch", logIn + "for on in true false; do strict --show-secrets=$on cat ~/.netrc; done", "_auth=SECRET 0 1"},
		{"a planted link", logIn + "ln -s ~/.netrc .env; strict --show-secrets=.env true; says 'can change'", "125"},
		{"a missing path", "strict --show-secrets=none true; strict --show-secrets= true; says 'needs a path'", "125 125"},
		{"a space for =", logIn + "strict --show-secrets ~/.netrc -- true; says 'as one word'", "126"},
	})
}
