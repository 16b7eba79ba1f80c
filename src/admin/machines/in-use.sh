# Prints what uses the devices in "$@", or anything on them. It fails if it
# cannot tell. The machine may no longer have quorate.
set -e
# A large server has many processes, and a disk may have many paths, so /proc is searched once.
mounted=$(grep -hso '^[0-9]* [0-9]* [0-9:]* /' /proc/[0-9]*/mountinfo | cut -d ' ' -f 3 | sort -u)
# The mode of such a link shows how the file was opened.
writers=$(find /proc/[0-9]*/fd -lname '/dev/*' -perm -u+w -printf '%l %p\n' 2>/dev/null | sort -u -k 1,1)
for device; do
	[ -e "$device" ] || continue
	parts=$(lsblk -nro KNAME,MAJ:MIN,TYPE,NAME,MOUNTPOINT "$device")
	printf '%s\n' "$parts" | while read -r node number kind name at; do
		case $kind in
		'') continue ;;
		disk | part | mpath | loop) ;;
		*) [ "$device" -ef "/dev/$node" ] || echo "use $name is active" ;;
		esac
		# After `umount --lazy`, only the driver still knows the file system.
		if [ -n "$at" ] || printf '%s\n' "$mounted" | grep -qx "$number" ||
			ls -d /sys/fs/*/"$node" /sys/fs/btrfs/*/devices/"$node" 2>/dev/null | grep -q . ||
			grep -qsx "$number" /sys/fs/gfs2/*/id; then
			echo "use $name is mounted"
		fi
		if grep -qsx "/dev/$node" /sys/block/loop*/loop/backing_file; then
			echo "use $name is below a loop device"
		fi
		printf '%s\n' "$writers" |
			sed -n "s|^/dev/$node /proc/\([0-9]*\)/.*|use process \1 has /dev/$node open for writing|p"
	done
done
