package install

import (
	"os/exec"
	"runtime"
	"testing"
)

// dpkg can remove and purge the package whatever has happened to its files, and the unit keeps the administrator's
// choice. A purge refuses only while mknetd runs. `make systemd` adds a running systemd.
func TestPackage(t *testing.T) {
	inMemory(t, "/usr/sbin", "/usr/share")
	emptyHost(t)
	out, err := exec.Command("bash", "-euxc", `
DPKG_DEB_COMPRESSOR_LEVEL=0 ../../../scripts/deb.sh ../../.. 1.0 "$0" /run/mknet.deb
[[ $(dpkg-deb --field /run/mknet.deb Suggests) == *", qemu-system-"@(x86|arm)", virtiofsd "*"linux-image-cloud-$0 "* ]]
mkdir /run/dpkg
dpkg() { command dpkg --admindir /run/dpkg --log /dev/null --force-depends --path-include '*' "$@"; }
enabled=/etc/systemd/system/multi-user.target.wants/mknetd.service
gone() { [ -z "$(find /etc/mknetd /etc/systemd /var/lib/mknet* /var/lib/systemd /opt -name '*mknet*' 2>/dev/null)" ]; }

dpkg -i /run/mknet.deb
/usr/lib/netavark/mknet info
for program in mknetd mk-cni mk-shim mk-agent; do zgrep -q "^$program " /usr/share/man/man8/$program.8.gz; done
su - nobody -s /bin/sh -c 'mknetd --version'
dpkg --remove mknet
[ ! -L /usr/bin/mknetd ]
[ ! -L /usr/lib/netavark/mknet ]
dpkg -i /run/mknet.deb
[ -e $enabled ]
rm $enabled
dpkg -i /run/mknet.deb
[ ! -L $enabled ]
echo 'mtuu: [' >>/etc/mknetd/config.yaml
said=$(dpkg --purge mknet 2>&1)
[[ $said != *reboot* ]]
gone

dpkg -i /run/mknet.deb
[ -e $enabled ]
rm /etc/mknetd/config.yaml
dpkg --remove mknet
rm -r /var/lib/mknet*
said=$(dpkg --purge mknet 2>&1)
[[ $said == *reboot* ]]
gone

dpkg -i /run/mknet.deb
mknetd serve &
daemon=$!
trap 'kill $daemon' EXIT
until mknetd endpoints; do kill -0 $daemon; sleep 0.2; done
if said=$(dpkg --purge mknet 2>&1); then exit 1; fi
[[ $said == *"process $daemon"*"purge again"* ]]
trap - EXIT
kill $daemon
wait $daemon
[[ $(iptables-save) == *MKNET* ]]
dpkg --purge mknet
[[ $(iptables-save) != *MKNET* ]]
gone

cp /usr/sbin/{ldconfig,start-stop-daemon} /usr/bin # dpkg wants them in PATH
mount --bind /usr/bin /usr/sbin # as on a system that has merged the two
dpkg -i /run/mknet.deb
su - nobody -s /bin/sh -c 'mknetd --version'
dpkg --purge mknet
[ ! -e /usr/bin/mknetd ]`, runtime.GOARCH).CombinedOutput()
	if err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
