#!/bin/sh
# `lab FUNCTION ARGUMENT...` on a node of the locks scenario.
set -e

disk=$(echo /sys/bus/scsi/devices/*:0:0:0/block/*)
disk=/dev/${disk##*/}

make_file_systems() {
	printf '2048,786432\n788480,258048\n' | sfdisk -q "$disk"
	udevadm settle
	mkfs.gfs2 -q -O -K -p lock_dlm -t trio:locks -j 3 -J 16 -r 64 "${disk}1"
	mkfs.ocfs2 -q --nodiscard --cluster-stack=pcmk --cluster-name=trio -N 3 -b 4K -J size=4M "${disk}2"
}

mount_gfs2() {
	[ -b "${disk}2" ] || { blockdev --flushbufs "$disk" && partx --add "$disk"; }
	mountpoint -q /gfs2 || mount -t gfs2 -o noatime "${disk}1" /gfs2
}

mount_ocfs2() {
	mountpoint -q /ocfs2 || mount -t ocfs2.quorate -o noatime "${disk}2" /ocfs2
}

# Sets the niceness of later commands, which would otherwise get the share of one process in a crowd.
nice_shell() {
	renice "$1" -p "$(pgrep -t ttyS1 -o)" >/dev/null
}

# Waits for this line of a file, and prints it.
line() {
	tail -f -n "+$1" "$2" | head -n 1
}

# Arguments: the directory, and the number of processes if it is not 500.
start_crowd() {
	mkdir -p "$1"
	rm -f /run/crowd.in
	mkfifo /run/crowd.in
	nice_shell -20
	setsid -f locker crowd "${2:-500}" "$(hostname | tr -dc 0-9)" "$1" <>/run/crowd.in >/run/crowd.out 2>&1
}

# Gives the crowd an order, and prints its answer or its first error.
crowd() {
	answers=$(grep -c ^ok /run/crowd.out || true)
	echo "$1" 1<>/run/crowd.in
	line $((answers + 1)) /run/crowd.out | awk '{ print } END { exit !/^ok/ }'
}

stop_crowd() {
	crowd stop
	nice_shell 0
}

# Arguments: the user, and those of `locker hold`.
start_holder() {
	user=$1
	shift
	setsid -f setpriv --reuid "$user" locker hold "$@" >/run/holder.out 2>&1
}

held() {
	line 1 /run/holder.out | awk '{ print } END { exit !/^holding/ }'
}

stop_holder() {
	pkill -f '^locker hold'
	pidwait -x locker || [ $? = 1 ]
}

note_fences() {
	quorate fences --json | jq '.fences | length' >/run/fences
}

# Succeeds if exactly one node has been fenced since the note.
new_fence() {
	quorate fences --json | jq -er --argjson old "$(cat /run/fences)" \
		'.fences[$old:] | select(length == 1)[] | select(.took_ms) | "node \(.node) was fenced in \(.took_ms) ms"'
}

# Arguments: the directory, and the number of images. Small clusters keep the images and their caches small.
open_images() {
	mkdir "$1"
	cd "$1"
	qemu-img create -q -f qcow2 -o cluster_size=512 /run/image 64K
	seq "$2" | xargs -n 100 sh -c 'tee "$@" </run/image >/dev/null' tee
	seq -f '--blockdev=driver=qcow2,node-name=n%g' "$2" | sed 's/[0-9]*$/&,file.driver=file,file.filename=&/' |
		xargs -n 250 qemu-storage-daemon --daemonize
}

count_images() {
	for pid in $(pidof qemu-storage-daemon); do ls -l "/proc/$pid/fd"; done | grep -o '/gfs2/.*' | sort -u | wc -l
}

write_images() {
	printf 'open -o driver=qcow2 %s\nwrite 0 512\nclose\n' "$@" | qemu-io 2>&1
}

close_images() {
	pkill -f '^qemu-storage-daemon'
	pidwait -f '^qemu-storage-daemon' || [ $? = 1 ]
}

# Prints the locks a second of ctdb's ping_pong, which runs on this many nodes. It reports once a second, and its first
# report is left out because the nodes do not begin at the same instant.
ping_pong_rate() {
	timeout 3.7 ping_pong "ping-pong-$1" $(($1 + 1)) | tr '\r' '\n' |
		awk '/locks.sec/ && seen++ { sum += $1 } END { if (seen < 2) exit 1; print sum / (seen - 1) }'
}

# Succeeds if this many processes of this node wait for a lock.
waiters() {
	quorate plocks --json | jq -e --argjson count "$1" \
		'[.node as $me | .locks[] | select(.waits and .node == $me)] | length == $count'
}

export_by_nfs() {
	printf '[nfsd]\nvers3 = n\ngrace-time = 10\nlease-time = 10\n' >/etc/nfs.conf.d/lab.conf
	echo "$1 *(rw,no_root_squash,no_subtree_check,fsid=0)" >/etc/exports
	systemctl start nfs-server
}

start_ctdb() {
	printf '10.0.0.%s\n' 1 2 3 >/etc/ctdb/nodes
	printf '[cluster]\ncluster lock = /gfs2/ctdb.lock\n[legacy]\nrealtime scheduling = false\n' >/etc/ctdb/ctdb.conf
	systemctl start ctdb
}

"$@"
