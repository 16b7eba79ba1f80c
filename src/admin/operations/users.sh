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
# does not reach, as in a container. An unmount travels through the parent mount, to the
# copies that lie on the same directory; see mount_namespaces(7).
containers() {
	grep -H '' /proc/self/mountinfo /proc/[0-9]*/mountinfo | field=$1 awk '
		function directory_below(mount, parent, path) {
			parent = parents[mount]
			path = roots[parent] "/" substr(points[mount], length(points[parent]) + 1)
			gsub("/+", "/", path)
			return devices[parent] path
		}
		{ split($1, name, "[/:]"); pid = name[3]; id = name[5]; mount = pid " " id }
		pid != "self" && ("self " id) in parents { next }
		pid == "self" && $5 == ENVIRON["field"] && / - (gfs2|ocfs2) / { device = $3 }
		{ parents[mount] = pid " " $2; devices[mount] = $3; roots[mount] = $4; points[mount] = $5 }
		/ (master|shared):/ { follows[mount] = 1 }
		END {
			for (mount in parents)
				if (devices[mount] == device && mount ~ /^self/)
					own[directory_below(mount)] = 1
			for (mount in parents)
				if (devices[mount] == device && mount !~ /^self/)
					if (!follows[parents[mount]] || !own[directory_below(mount)])
						print "/proc/" (mount + 0)
		}'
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
