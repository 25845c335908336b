package cli

import (
	"fmt"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

// withFolder makes ~/lib, which is no repository. It defines "sees", which starts a job, and prints the code that it
// can read there. That job fails if it can read a secret.
const withFolder = `mkdir -p ~/lib/{bin,x/y}; echo code > ~/lib/a; echo API_KEY=SECRET > ~/lib/x/y/.env
sees() { strict "$@" sh -c 'cat ~/lib/a; ! grep -rs SECRE[T] ~/lib'; }; `

func (d desk) testGivenFolders(t *testing.T) {
	d.tell(t, []story{
		{"none is given", withFolder + "cp a ~/notes; sees; strict cat ~/notes; strict ls ~/lib", "0 1 2"},
		{"only a failure states the rule", withFolder + `strict true; wc -l < $said; strict false; wc -l < $said
			says 'sees only its project.*add --show-secrets=PATH$'
			strict sh -c 'grep -c "sees only" $MKNET_DENIALS'`, "0 0 1 1 1 0"},
		{"a job that its user stops has not failed", `
			mknetd run --strict $with --allow-write $sync sh -c '$pause' 2>> $said & job=$!
			until [ -e $sync/paused ]; do kill -0 $job; sleep 0.02; done
			kill $job; wait $job || echo $?; grep -c 'sees only' $said || true`, "143 0"},
		{"another signal is no stop", `
			mknetd run --strict $with --allow-write $sync sh -c 'trap "exit 3" USR1; $pause' 2>> $said & job=$!
			until [ -e $sync/paused ]; do kill -0 $job; sleep 0.02; done
			kill -USR1 $job; wait $job || echo $?; says 'sees only'`, "3"},
		{
			"nothing looks empty or missing", `mkdir -p ~/code/lib; cp a ~/code/go.work; mv ~/project ~/code; cd ~/code/project
			strict sh -c 'ls ..; test -s ../go.work && cat ../go.work ../lib/a; ls ../lib'; grep -c denied $said`,
			"go.work lib project 2 3",
		},
		{"a later folder", `mkdir ~/code; mv ~/project ~/code; cd ~/code/project; begin sh -c '$pause; cat ../lib/a'
			git clone -q . ../lib; finish`, "1"},
		{
			"variables", withFolder + `PYTHONPATH=/none:~/lib sees; says lib/x/y/.env; PYTHONPATH=../lib sees
			CFLAGS="-O2 -I$HOME/lib" sees; PATH=$PATH:~/lib/bin sees; LINKS=file://$HOME/lib sees`,
			"code 0 code 0 code 0 code 0 code 0",
		},
		{"other forms of a path", withFolder + `A=./../lib sees; CLASSPATH="$HOME/lib/*" sees`, "code 0 code 0"},
		{"a link in the project is named", withFolder + `rm ~/lib/x/y/.env; mkdir bin; cp a ~/lib/bin; ln -s ~/lib/bin/a bin
			PATH=$PWD/bin:$PATH sees; says 'command: ~/lib\. To pass'; : > $said
			PATH=$PWD/bin:$PATH sees --show-secrets=~/lib; silent`, "0 code 0"},
		{"variables that give nothing", withFolder + `(cd ~/lib; cd ../project; export OLDPWD; sees); ALL=~:/:$top sees
			URL=http:/$HOME/lib sees
			TOKEN_FILE=~/lib/a sees; TOKEN_FILE=~/lib/a sees --allow-env TOKEN_FILE`, "0 0 0 0 code 0"},
		{"a file gives only itself", withFolder + "git init -q ~/lib; cp a ~/lib/ca; CA=~/lib/ca strict cat ~/lib/ca ~/lib/a", "one 1"},
		{"nor does it show a hidden place", `mkdir ~/.ssh ~/b; cp a ~/.ssh/id; cp a ~/b
			A=~/.ssh/id B=~/b/a strict --hide ~/b cat ~/.ssh/id ~/b/a`, "1"},
		{"no neighbour of a given folder", withFolder + "PYTHONPATH=~/lib/x sees", "0"},
		{"a bin beside the project", withFolder + `mkdir ~/code ~/code/bin; mv ~/project ~/lib ~/code; cd ~/code/project
			cp a ../bin; PATH=$PATH:~/code/bin strict cat ../bin/a ../lib/a`, "one 1"},
		{"links on the way", withFolder + `mkdir ~/links; ln -s ../lib ~/links/now; ln -s ../project ~/links; cd ~/links/project
			LIB=~/links/now strict sh -c 'cat $LIB/a $PWD/a'`, "code one 0"},
		{"the program", withFolder + `printf '#!/bin/sh\ncat ~/lib/a' > ~/lib/bin/tool; chmod +x ~/lib/bin/tool
			strict ~/lib/bin/tool`, "code 0"},
		{"a virtual environment", `mkdir -p ~/python/bin; cp /usr/bin/python3 ~/python/bin; ~/python/bin/python3 -m venv --without-pip ~/v/a
			echo 'print("dep")' > $(echo ~/v/a/lib/*/site-packages)/dep.py
			strict ~/v/a/bin/python -m dep; . ~/v/a/bin/activate; strict python -m dep; silent`, "dep 0 dep 0"},
		{"an editable install", withFolder + `rm ~/lib/x/y/.env; echo 'print("dep")' > ~/lib/dep.py
			for v in ~/v .venv; do python3 -m venv --without-pip $v; echo ~/lib > $(echo $v/lib/*/site-packages)/dep.pth; done
			strict true; says 'command: ~/lib\. To pass'; rm -r .venv; : > $said
			. ~/v/bin/activate; strict python -Bm dep; silent`, "0 dep 0"},
		{"a toolchain's own files", withFolder + `rm ~/lib/x/y/.env; echo GOTOOLCHAIN=auto > ~/lib/go.env
			ssh-keygen -qN '' -t ed25519 -f ~/lib/x/test.key; mkdir ~/.pkgs; ln ~/lib/x/test.key ~/.pkgs
			PATH=~/lib/bin:$PATH strict sh -c 'cat ~/lib/go.env; ! cat ~/lib/x/test.key'; silent`, "GOTOOLCHAIN=auto 0"},
		{"git's own files", `echo b > ~/ignored; git config --global core.excludesFile '~/ignored'; cp a b
			strict git status -s`, "0"},
		{"linked settings of a tool", `mkdir -p ~/dotfiles ~/.config/pip; echo index-url=https://u:SECRET@own.test > ~/dotfiles/pip.conf
			ln -s ~/dotfiles/pip.conf ~/.config/pip; strict cat ~/.config/pip/pip.conf`, "index-url=https://own.test 0"},
		{"a moved dot entry", "mkdir $top/disk; cp a $top/disk; ln -s $top/disk ~/.tool; strict cat ~/.tool/a", "one 0"},
		{"the home's own settings files", "echo A=SECRET > ~/.env.production; strict cat ~/.env.production", "1"},
		{"Go's directory", `mkdir -p ~/go/{bin,src/b}; cp a ~/go/bin; cp a ~/go/src/b
			strict sh -c 'mkdir ~/go/pkg; cat ~/go/bin/a ~/go/src/b/a'`, "one 1"},
		{"beside a file of --allow-write", withFolder + `strict --allow-write ~/lib/new sh -c 'cp a ~/lib/new; ! cat ~/lib/a'
			strict --allow-write ~/lib/new sed -i s/one/two/ ~/lib/new; cat ~/lib/new`, "0 0 two"},
		{"a project in a dot entry", `mkdir -p ~/.agent/trees/b; cp a ~/.agent; cp a ~/.agent/trees/b
			mv ~/project ~/.agent/trees; cd ~/.agent/trees/project; strict cat ../../a ../b/a`, "one 1"},
		{"--show-secrets shows all", withFolder + "for all in true ~; do strict --show-secrets=$all cat ~/lib/a; done", "code 0 code 0"},
	})
}

// usersPlaces gives the private host an empty /srv and /opt, to which all users can write.
func usersPlaces(t *testing.T) {
	for _, dir := range []string{"/srv", "/opt"} {
		netlab.Must(t, unix.Mount("test", dir, "tmpfs", 0, "mode=1777"))
		t.Cleanup(func() { netlab.Must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	}
}

func (d desk) testPlacesOutsideTheHome(t *testing.T) {
	usersPlaces(t)
	netlab.Shell(t, fmt.Sprintf(`set -e; mkdir /srv/b /opt/b; echo code | tee /srv/b/a > /opt/b/a
		install -d -o %d /srv/a /opt/a; mkdir -m 700 /srv/closed; cd /srv/closed; mkdir -p bin code/app code/lib
		 echo code | tee bin/a > code/lib/a; echo A=SECRET > code/lib/.env`, devID))
	d.tell(t, []story{
		{"from the home", "cp a /opt/a; for d in /srv/b /opt/a /opt/b; do strict cat $d/a; done", "1 1 code 0"},
		{"beside the project", "cp a ~/a; for d in /srv /opt; do cd $d/a; strict cat ../b/a ~/a ~/project/a; done", "1 1"},
		{"given by a variable", "cd /opt/a; LIB=/srv/b:/opt/b strict cat /srv/b/a /opt/b/a", "code code 0"},
		{"a closed directory stays so", "PATH=$PATH:/srv/closed/bin strict cat /srv/closed/bin/a", "1"},
		{"below a closed directory", `sudo env -u SUDO_UID -C /srv/closed/code/app mknetd run --strict --show-secrets=../lib \
			sh -c 'cat ../lib/a; ! cat ../lib/.env'`, "code"},
		{"a mount of the system in a folder", `mkdir -p ~/x/usr ~/usr; sudo mount --bind /usr ~/usr; sudo mount --bind /usr ~/x/usr
			strict cat a; sudo umount ~/usr ~/x/usr`, "one 0"},
		{"a second mount of the home", withFolder + `mkdir ~/.view; sudo mount --bind ~ ~/.view
			strict cat ~/.view/lib/a; sudo umount ~/.view`, "1"},
	})
}
