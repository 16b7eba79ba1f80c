# Follows machine.sh, and prints who uses the shared file systems.
[ -z "$agent" ] || fact "services $(quorate services --json)"
[ -z "$agent" ] || ! quorate wait --active --timeout 0 || echo active
for unit in quorate-active.target quorate-services.service; do
	! systemctl -q is-active $unit || fact "started $unit"
done
[ ! -e /run/quorate/paused ] || echo paused
grep . /dev/null /var/lib/quorate/check/*.services | sed 's/^/stopped-service /; s/\.services:/.services /'
for link in /run/quorate/cgroups/*; do
	fact "script-cgroup $(readlink "$link")"
done

# Prints the units that systemd stops together with unit $1.
dependents() {
	for unit in $(systemctl show -P RequiredBy,BoundBy,ConsistsOf -- "$1"); do
		case " $seen " in *" $unit "*) continue ;; esac
		seen="$seen $unit"
		printf '%s\n' "$unit"
		dependents "$unit"
	done
}

# Prints /proc/PID for each process with a copy of the shared mount $1 that an unmount
# does not reach, as in a container: the copy is private, or was bound to another name.
# A copy of the whole tree, such as /host/storage, follows the unmount.
containers() {
	grep -HE ' - (gfs2|ocfs2) ' /proc/[0-9]*/mountinfo | field=$1 awk '
		function is_in_place(at, id) {
			for (id in places)
				if (devices[id] == device && substr(at, length(at) - length(places[id]) + 1) == places[id])
					return 1
		}
		NR == FNR { devices[$1] = $3; places[$1] = $5; if ($5 == ENVIRON["field"]) device = $3; next }
		{ split($1, name, "[/:]") }
		$3 != device || name[5] in places { next }
		!(is_in_place($5) && / (master|shared):/) { print "/proc/" name[3] }
	' /proc/self/mountinfo -
}

{
	cut -d ' ' -f 2 /run/quorate/fstab
	awk '$3 == "gfs2" || $3 == "ocfs2" { print $2 }' /proc/mounts
} | sort -u | while read -r field; do
	directory=$(printf %b "$(printf %s "$field" | sed 's/\\/\\0/g')")
	mount=$(systemd-escape --path --suffix=mount "$directory")
	[ ! -L "/etc/systemd/system/$mount" ] || fact "masked $field"
	[ ! -f "/etc/systemd/system/$mount" ] || fact "own-unit $field"
	grep -qF " $field " /proc/mounts || continue
	seen=
	(set -f && dependents "$mount") | while read -r unit; do
		fact "dependent $field $unit $(systemctl is-active -- "$unit")"
	done
	# The links are only read. A look into the file system could hang.
	pattern=$(printf %s "$directory" | sed 's/[][*?\\]/\\&/g')
	{
		find /proc/[0-9]*/cwd /proc/[0-9]*/root /proc/[0-9]*/exe /proc/[0-9]*/fd /proc/[0-9]*/map_files \
			-maxdepth 1 \( -lname "$pattern" -o -lname "$pattern/*" \)
		containers "$field"
	} | cut -d / -f 3 | uniq | sort -un |
		while read -r pid; do
			cgroup=$(sed -n 's/^0:://p' "/proc/$pid/cgroup") && name=$(cat "/proc/$pid/comm") || continue
			fact "user $field $pid ${cgroup:-/} $name"
		done
	# The kernel holds files too. Each of these facts names the unit whose stop ends that.
	for loop in /sys/block/loop*/loop; do
		case $(cat "$loop/backing_file") in "$directory"/*) ;; *) continue ;; esac
		device=/dev/$(basename "${loop%/loop}") unit=-
		if grep -qx 1 "$loop/autoclear" && at=$(findmnt -nfo TARGET -S "$device"); then
			unit=$(systemd-escape --path --suffix=mount "$at")
		fi
		fact "holder $field $unit the loop device $device"
	done
	if grep -qv '^0$' /proc/fs/nfsd/threads && cut -f 1 /var/lib/nfs/etab | sed 's|.*| &/|' | grep -qF " $field/"; then
		fact "holder $field nfs-server.service an NFS export"
	fi
done
