#!/bin/sh
# The administrator's work during the long run: `chore FUNCTION ARGUMENT...`.
set -e

file=/etc/quorate/cluster.toml

is_whole() {
	systemctl -q is-active ledger
	quorate status --json | grep -q '"total_votes":5'
}

# Does these chores in the background, since another fault may hold them up. The note outlasts a reset.
begin() {
	echo "$@" >/root/chores
	sync /root/chores
	systemd-run -q --collect -u chore chore work
}

has_ended() {
	! systemctl -q is-active chore
}

is_done() {
	! grep -s . /root/chores
}

needs_reboot() {
	quorate status --json | jq -r '.needs_reboot // empty'
}

work() {
	read -r first rest </root/chores || return 0
	[ -n "$first" ] || return 0
	"$first"
	echo "$rest" >/root/chores
	work
}

finish() {
	grep -q . /root/chores || return 0
	journalctl -b -u chore -o cat | tail -n 8
	echo "The administrator tries again."
	work
}

# The next version differs from the package in its last digit.
upgrade() {
	first=$(dpkg-deb -f /opt/*.deb Version)
	now=$(quorate status --json | jq -r .version)
	next=${now%?}$(((${now##*.} + 1) % 10))
	# It begins only in a healthy cluster, so the failures of earlier rounds are acknowledged first.
	quorate service start db --yes
	timeout 120 sh -c 'until quorate cluster restart --dry-run; do sleep 3; done'
	quorate cluster restart --before "chore install $first $next" --yes --timeout 300
}

install() {
	rm -rf /run/next
	dpkg-deb -R /opt/*.deb /run/next
	sed -i "s/$(echo "$1" | sed 's/\./\\./g')/$2/g" /run/next/DEBIAN/control /run/next/usr/sbin/quorate
	dpkg-deb -Znone -b /run/next /run/next.deb
	dpkg -i /run/next.deb
	sync
}

add_disk() {
	for node in node1 node2 node3; do timeout 90 ssh $node lab rescan 2; done
	grep -qF "$(lab wwid 2)" $file || lab add_disks 2
	quorate setup --yes
}

remove_disk() {
	lab remove_disk 2
	quorate setup --yes
}

forget_disk() {
	while quorate keys --json | jq -e '.disks[] | select(.id == 3)' >/dev/null; do sleep 1; done
	for device in /sys/class/scsi_disk/*:0:0:2/device; do [ ! -e "$device" ] || echo 1 >"$device/delete"; done
	sync
}

"$@"
