#!/bin/sh
# `race FUNCTION ARGUMENT...` on a node of the race. The functions of its stack follow the common ones.
set -e

read -r portal target </sys/class/dmi/id/product_serial
disk=/dev/disk/by-path/ip-$portal-iscsi-$target-lun-0

log_in() {
	echo "InitiatorName=iqn.2016-01.test.quorate:$(hostname)" >/etc/iscsi/initiatorname.iscsi
	iscsiadm -m node -T "$target" -p "$portal,1" -o new
	iscsiadm -m node -o update -n node.startup -v automatic
	systemctl restart iscsid open-iscsi
	udevadm wait "$disk"
	after_login
}

make_web() {
	vgcreate --setautoactivation n shared "$disk"
	lvcreate --name data --extents 100%FREE shared
	mkfs.ext4 -q /dev/shared/data
	mount /dev/shared/data /mnt
	mkdir /mnt/html
	echo '@PAGE@' >/mnt/html/index.html
	umount /mnt
	vgchange --activate n shared
}

make_gfs2() {
	mkfs.gfs2 -q -O -K -p lock_dlm -t shop:race -j 3 -J 16 -r 64 "$disk"
}

# Succeeds once this kernel has lost a member since `settle`, and ended the recovery of GFS2.
has_replayed() {
	dmesg | sed -n '/dlm: .*remove member/,$p' | grep -q 'gfs2.*recover generation.*done'
}

# Starts no program, so that asking does not slow the boot.
has_booted() {
	[ -L /run/systemd/units/invocation:systemd-user-sessions.service ]
}

mark() {
	: >/run/same-boot
	echo 'race: fault' >/dev/kmsg
}

is_same_boot() {
	[ -e /run/same-boot ] || ! echo 'this node was reset without need'
}

# Prints the lines of the journal that match $1, with their seconds since the last mark, or since the boot.
since_mark() {
	journalctl -b -n 1000 -o short-monotonic | awk -v wanted="$1|gfs2.*(Replaying|recover generation)" '
		{ sub(/^\[ */, "") }
		/race: fault/ { zero = $1 + 0; lines = "" }
		$0 ~ wanted { $1 = sprintf("%.2f", $1 - zero); $3 = ""; lines = lines substr($0, 1, 100) "\n" }
		END { printf "%s", lines }'
}

settle() {
	wait_idle
	dmesg --clear
	sync
}

@STACK@
"$@"
