package cli

import "testing"

// testReplacedLinks covers protected and hidden names that are symbolic links until the user replaces them, as
// `sed -i` does.
func (d desk) testReplacedLinks(t *testing.T) {
	const (
		// The job waits for the guard, and then tries to write.
		writes = ` sh -c '$pause; while [ -w $file ]; do sleep 0.02; done; echo job >> $file'; `
		stays  = "finish; says 'has changed'; grep -cx job $file || true"
		config = "export file=.git/config; mv $file $to; ln -s $to $file; begin" + writes + "sed -i '' $file; " + stays
		hooks  = "export file=.git/hooks/x; mv .git/hooks $to; ln -s $to .git/hooks; begin" + writes +
			"mkdir new; : > new/x; rm .git/hooks; mv new .git/hooks; " + stays
		secret = "echo SECRET > $top/real; ln -s $top/real $file; "
	)
	d.tell(t, []story{
		{"a configuration in the project", "to=$PWD/real; " + config, "2 0"},
		{"a configuration elsewhere", "to=$top/real; " + config, "2 0"},
		{"hooks in the project", "to=$PWD/real; " + hooks, "2 0"},
		{"hooks elsewhere", "to=$top/real; " + hooks, "2 0"},
		{"links that stay", `file=.env; ` + secret + `mv .git/hooks .git/config web; ln -s ../web/hooks ../web/config .git
			strict sh -c 'cat .env; git config user.name job'; git config user.name; ! says warning`, "0 job"},
		{"lists that stay", `with=; echo a.example.com > web/l; ln -s web/l list
			for mode in --strict --strict=false; do
				strict $mode -f list -f ../project/web/l -f <(cat list) -f /dev/fd/5 -f /dev/stdin true 5< list < list
			done; silent`, "0 0"},
		{"the new target of a list", `export file=list; mkdir x y; echo a.example.com | tee x/l > y/l; ln -s x/l list
			begin -f list sh -c '$pause; while [ -w y/l ]; do sleep 0.02; done; : > $sync/seen
				until grep -q ^b list && [ ! -w list ]; do sleep 0.02; done; echo job >> list'
			ln -sf y/l list; : > $sync/go; until [ -e $sync/seen ]; do kill -0 $job; sleep 0.02; done
			sleep 0.3; sed -i s/^a/b/ y/l; ` + stays, "2 0"},
		{"a secret in the project", "file=.env; " + secret + `begin sh -c '$pause'
			sed -i '' .env; finish; says '.env" was written'`, "0"},
		{"a secret in the home", "file=~/.netrc; " + secret + `begin sh -c '$pause; cat ~/.netrc'
			sed -i '' $file; finish; ! says warning`, "1"},
		{"a secret elsewhere", "mkdir $top/d; export file=$top/d/key; " + secret + `
			begin --hide $file sh -c '$pause; cat $file'
			sed -i '' $file; finish; ! says warning`, "1"},
		{"the job replaces a link", "file=~/.netrc; " + secret + `ln -s $top/real .env
			strict sh -c 'rm ~/.netrc .env; cp a ~/.netrc; cp a .env; sleep 0.3; cat ~/.netrc .env'
			! says 'netrc" was written'`, "one one 0"},
		{"the job links its own hooks", `mkdir ~/.real; ln -s .real ~/.hooks; git config --global core.hooksPath ~/.hooks
			strict sh -c 'ln -sfn $PWD/web ~/.hooks; sleep 0.3; cp a web'; ! says 'has changed'`, "0"},
	}, mayCommit)
}
