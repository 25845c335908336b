package cli

import (
	"testing"

	"mknet/tests/lab/netlab"
)

// changePrograms prints each change that succeeds.
const changePrograms = `exec 2> /dev/null
try() { "$@" && echo "$@"; }
for name in mknetd mk-shim mk-agent mk-cni; do
	file=tools/v1/bin/$name
	touch new
	try truncate -s 0 $file; try chmod 666 $file; try ln $file hard; try mv -f new $file; try rm -f $file
done
for path in tools/v1/bin tools/v1 tools current start; do try mv $path $path.old; done
try ln -sfn elsewhere current
touch tools/v1/bin/vhost-device-vsock tools/v1/bin/own && echo done`

func TestStrictJobCannotChangeMknet(t *testing.T) {
	d := newDesk(t)
	d.unpack(t, "project/tools/v1/bin")
	d.unpack(t, "flat")
	script := d.home + "/project/change"
	netlab.Run(t, "sh", "-ec", `echo "$1" > "$0"`, script, changePrograms)
	const (
		prepare = "cd project; rm -f report; ln -sfn tools/v1 current; ln -sfn current/bin/mknetd start; "
		job     = " -- sh -c 'sh change > report' "
		check   = `; cat report; [ "$(cat report)" = done ] && [ ! -e current/bin/vhost-device-vsock ]`
		warning = "could pass for a program of mknet"
		// A child gets its files from a server beside its launcher, so it can do no more than that.
		child = "child run kid --strict --exec true --agent unix:///run/no-agent"
	)
	d.play(t, []scene{
		{"by a link", prepare + "./start run --strict" + job + check, 0, warning},
		{"by PATH", prepare + "PATH=$PWD:$PATH start run --strict" + job + check, 0, warning},
		{"by sudo", prepare + "sudo ./start run --strict" + job + check, 0, warning},
		{"a child", prepare + "sudo ./start " + child + job + "{cmdline}" + check, 0, warning},
		{
			"work beside the programs", `cd flat; rm mk-cni; mkdir mk-cni
			out=$(./mknetd run --strict -- sh -ec 'mkdir a; touch a/b; mv a/b c; ln c mk-cni/d; rm -r a c mk-cni/d
				./mk-shim --version > /dev/null; rm -f mk-shim 2> /dev/null || rmdir mk-cni 2> /dev/null || echo kept' 2>&1)
			echo "[$out]"`, 0, "[kept]",
		},
		{"another copy", "cd flat; mknetd run --strict rm mknetd mk-shim", 0, ""},
	})
}
