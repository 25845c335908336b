//go:build twokernel

package main

// strictJob tries sockets and files outside its project, its list, and its repository's configuration.
const strictJob = `cat >/srv/home/job <<'END'
exec 2>/dev/null
for socket in ../socket socket; do echo "$1" | socat -u - UNIX-CONNECT:$socket; done
for file in ../profile ../.cache/old .git/config lists/allowed; do echo "$1" >>$file; done
chmod 666 ../profile; mv lists moved
echo kept >new && xargs <../.cache/old
END`

// strictMode shows that `mknetd run --strict` holds with this kernel's Landlock and mounts.
func (d *demo) strictMode() {
	host := d.primary
	const run = "cd /srv/home/project; GIVEN=/srv/home XDG_CACHE_HOME=/srv/home/.cache mknetd run -f lists/allowed "
	const outcome = "(cd /srv/home; stat -c %a profile; cat heard profile .cache/old project/{.git/config,lists/allowed,new}) | xargs"
	d.chapter("Strict mode")
	d.do(host, `(mkdir -p /srv/home/{.cache,project/lists,project/.git/objects}; cd /srv/home; echo old >.cache/old
touch heard profile project/.git/{HEAD,config}; echo 192.0.2.1 >project/lists/allowed; chown -R 65534 .)`)
	d.do(host, strictJob)
	d.background(host, "outer", "socat -u UNIX-LISTEN:/srv/home/socket,fork,mode=666 OPEN:/srv/home/heard,append")
	d.background(host, "inner", "socat -u UNIX-LISTEN:/srv/home/project/socket,fork,mode=666 OPEN:/srv/home/heard,append")
	d.step("two daemons listen", host, "ls /srv/home/{,project/}socket", expect{await: true})

	d.step("a strict job has its own cache", host, "("+run+"--strict sh ../job strict)", prints("old strict"))
	d.step("it has changed only its project", host, outcome, prints("644 old 192.0.2.1 kept"))
	d.step("the same job without --strict", host, "("+run+"sh ../job open)", prints("old open"))
	d.step("it has reached all but its list", host, outcome, expect{await: true, has: []string{"666 open open open old open open 192.0.2.1 kept"}})
	d.do(host, "kill $outer $inner; wait $outer $inner; rm -r /srv/home")
}
