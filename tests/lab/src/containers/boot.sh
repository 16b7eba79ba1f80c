# Boots a container. It begins in a network namespace of its own, and gets:
# $1 its name, $2 its address, $3 its root directory, $4 its control group,
# $5 the directory of the disks, $6 the process that holds the switch,
# $7 its shared block device, and $8 the cable of that.
set -eu
echo $$ >"$4/cgroup.procs"
ip link add eth0 type veth peer name "to-$1" netns "$6"
ip address add "$2" dev eth0
ip link set lo up
ip=${2%/*}
ip link set eth0 address "02:00:00:00:00:$(printf %02x "${ip##*.}")" up
ip route add default via 10.0.0.254

# The kernel is the host's, so its settings are read-only, there are no other
# devices, and nobody may set its clock, load a module or reboot it.
exec unshare --mount --pid --uts --ipc --cgroup --fork --kill-child sh -euc '
mount -t overlay root -o "lowerdir=$3/../lower,upperdir=$3/upper,workdir=$3/work" "$3/root"
cd "$3/root"
hostname "$1"
echo "$1" >etc/hostname
mkdir -p disks host
mount --bind "$5" disks
mount -t proc proc proc
mount --bind proc/sys/net proc/sys/net
mount --rbind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 run run
mount -t tmpfs -o mode=755 dev dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty "$7" dev/
ln -s "$7" dev/shared
# In /dev, blkid would find the file system on it too.
cp -a "$8" run/cable
touch dev/console
pivot_root . host
umount --lazy /host
mount --make-rshared /
exec setpriv --bounding-set -sys_time,-sys_module,-sys_rawio,-sys_boot,-syslog,-mknod \
	env -i container=lab /lib/systemd/systemd
' boot "$@"
