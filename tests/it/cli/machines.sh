# Makes the machines n1 to n$2 out of namespaces, in the current directory.
# They share the files sdb and sdc as disks. `bin/ssh HOST COMMAND` enters one,
# and first runs its /etc/login.
set -e
mount -t tmpfs none /run
[ ! -d /boot ] || mount -t tmpfs none /boot
[ ! -d /var/lib/quorate ] || mount -t tmpfs none /var/lib/quorate
mkdir bin /run/quorate /run/dev /run/lib /run/lib/quorate
truncate -s 160M sdb
truncate -s 4M sdc
ln -s "$PWD/sdb" "$PWD/sdc" /run/dev
cp -a /dev/null /dev/zero /dev/urandom /run/dev
ln -s /proc/self/fd/0 /run/dev/stdin
for disk in sdb sdc; do
	ln -s $disk wwid:naa.$disk
	mkdir -p block/$disk/device
	echo naa.$disk >block/$disk/device/wwid
	echo FILE >block/$disk/device/model
	echo $(($(stat -c %s $disk) / 512)) >block/$disk/size
done

ln -s "$1" bin/quorate
# lsblk refuses files.
for program in lsblk systemctl systemd-detect-virt udevadm modprobe nft update-initramfs multipathd; do
	ln -s /bin/true bin/$program
done
printf '#!/bin/sh\n! grep -s . /etc/quorate/full\n' >/run/lib/quorate/refresh-initramfs
chmod +x /run/lib/quorate/refresh-initramfs
mount -t overlay none -o lowerdir=/run/lib:/usr/lib /usr/lib

ip link add switch up type bridge
for n in $(seq "$2"); do
	ip netns add n$n
	ip link add port$n up master switch type veth peer eth0 netns n$n
	ip -n n$n address add 10.0.0.$n/24 dev eth0
	ip -n n$n link set eth0 up
	# A router that ignores pings.
	ip -n n$n route add default via 10.0.0.254
	ip -n n$n neighbour add 10.0.0.254 lladdr 02:00:00:00:00:fe dev eth0
	mkdir -p n$n/quorate n$n-run n$n-card/device
	ip netns exec n$n cat /sys/class/net/eth0/address >n$n-card/address
	cp -a /etc/alternatives /etc/ld.so.cache /etc/mke2fs.conf n$n
	seq "$2" | sed 's/.*/10.0.0.& n&/' >n$n/hosts
	# A question to a name server would wait for the router.
	echo 'hosts: files' >n$n/nsswitch.conf
	echo PRETTY_NAME=Debian >n$n/os-release
done

cat >bin/ssh <<END
#!/bin/sh
while [ "\${1#-}" != "\$1" ]; do shift; done
set -- "\${1#*@}" "\$2"
cd "$PWD"
[ -d "\$1" ] || { echo "connect to host \$1: Connection refused" >&2; exit 255; }
export PATH="$PWD/bin:\$PATH"
exec nsenter -t $PPID -m ip netns exec "\$1" unshare -u sh -ec '
	hostname \$0
	cd "$PWD"
	mount --bind "$PWD/block" /sys/block
	mount --bind "$PWD/\$0-card" /sys/class/net/eth0
	[ ! -d /sys/class/watchdog ] || mount -t tmpfs none /sys/class/watchdog
	mount -t tmpfs none /sys/class/scsi_host 2>/dev/null || true
	mount -t tmpfs none /sys/class/nvme 2>/dev/null || true
	mount --bind /run/dev /dev
	mount --bind "$PWD/\$0-run" /run/quorate
	mount --bind "$PWD/\$0" /etc
	[ ! -e /etc/login ] || . /etc/login
	exec sh -c "\$1"' "\$@"
END
chmod +x bin/ssh
