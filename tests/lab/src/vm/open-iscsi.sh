#!/bin/busybox sh
# shellcheck shell=dash disable=SC1091,SC2154,SC3060
# Logs in with open-iscsi, and then runs the agent. The kernel passes `target` and `ports` on from its command line.
# /etc/connect sees `node`. It may change `name`, and set `secret` for CHAP, or `root_lun` for a root file system.
/bin/busybox --install -s /bin
export PATH=/bin:/sbin
mkdir -p /proc /sys /dev /etc/iscsi /run/lock /run/multipath /var
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
for module in /lib/quorate/modules/*.ko; do insmod "$module"; done
node=$(sed 's/.*quorate.node=\([0-9]*\).*/\1/' /proc/cmdline)
name=iqn.2016-01.test.quorate:node$node
. /etc/connect
ln -s /run /var/run
echo root:x:0:0::/:/bin/sh > /etc/passwd
echo "InitiatorName=$name" > /etc/iscsi/initiatorname.iscsi
: > /etc/iscsi/iscsid.conf
if [ "$secret" ]; then
    printf 'node.session.auth.%s = %s\n' authmethod CHAP username cluster password "$secret" > /etc/iscsi/iscsid.conf
fi
ip link set lo up
if [ -e /sbin/multipathd ]; then
    ln -s /bin/udevadm /sbin/systemd-udevd
    systemd-udevd --daemon --resolve-names=never
    multipathd -d -s &
fi >/dev/null 2>&1
iscsid -f >/dev/null 2>&1 &
path=0
for port in ${ports//,/ }; do
    path=$((path + 1))
    card=$(ls /sys/bus/pci/devices/0000:00:1$path.0/virtio*/net)
    ip link set "$card" up
    ip addr add 10.0.$((path + 1)).15/24 dev "$card"
    set -- -m node -T "$target" -p "10.0.$((path + 1)).2:$port,$path"
    iscsiadm "$@" -o new
    # A target that holds the writes of this machine's last boot answers no login.
    until iscsiadm "$@" --login; do sleep 1; done
done
if [ -e /sbin/multipathd ]; then
    until [ "$(dmsetup status --target multipath | grep -o ':[0-9]* A' | wc -l)" = $((2 * path)) ]; do sleep 0.2; done
    udevadm settle
fi
[ "$root_lun" ] || exec /init

# As an initramfs does: the sessions stay, and an iscsid from the new root takes them over.
until disk=$(ls /sys/class/scsi_disk/*:"$root_lun"/device/block 2>/dev/null) && [ -b "/dev/$disk" ]; do sleep 0.2; done
mkdir /sysroot
mke2fs -F "/dev/$disk" && mount -t ext4 "/dev/$disk" /sysroot && cp -a /bin /etc /init /lib* /run /sbin /var /sysroot
kill -9 $!
for tree in proc sys dev; do mkdir /sysroot/$tree && mount --bind /$tree /sysroot/$tree; done
sync
echo 3 > /proc/sys/vm/drop_caches
chroot /sysroot iscsid -f >/dev/null 2>&1 &
exec chroot /sysroot /init
