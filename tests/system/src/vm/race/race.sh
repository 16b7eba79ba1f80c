#!/bin/sh
# `race FUNCTION ARGUMENT...` on a node of the race. The functions of its stack follow the common ones.
set -e

disk=$(echo /dev/disk/by-path/*-scsi-0:0:0:0)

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

# Prints the lines of the journal since `settle` that match $1.
since_settled() {
	journalctl -b -o short-monotonic --no-hostname --since "@$(cat /run/settled 2>/dev/null || echo 0)" |
		grep -E "$1|gfs2.*(Replaying|recover generation)" | sed 's/^\[ *\([0-9]*\...\)[0-9]*\] [^ ]*/\1/' |
		cut -c 1-100 | tail -n 20
}

settle() {
	wait_idle
	dmesg --clear
	date +%s >/run/settled
}

@STACK@
"$@"
