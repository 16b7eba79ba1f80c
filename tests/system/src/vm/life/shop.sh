#!/bin/bash
# The playbook, the database and the hook of upgrade-and-back.txt: `shop FUNCTION ARGUMENT...`.
set -e -o pipefail

# Debian's wrapper of psql takes seconds under emulation.
sql() {
	"/usr/lib/postgresql/$(ls /etc/postgresql)/bin/psql" -h 10.0.0.50 -U postgres -XqAt -v ON_ERROR_STOP=1 "$@"
}

# Does in the system's tree the first step of the recipe, and copies the playbook from the manual that is installed.
prepare() {
	systemctl -q disable postgresql
	mv /var/lib/postgresql /root/postgresql
	mkdir /var/lib/postgresql
	awk '/^```/ { is_yaml = /yaml/; next } is_yaml' /usr/share/doc/quorate/guide/automation.md >/root/play.yml
	printf '%s\n' '[cluster]' 'node1 ansible_connection=local' node2 >/root/inventory
	printf '%s\n' '#!/bin/sh' 'printenv QUORATE_TEXT >>/root/paged' >/usr/local/sbin/page-admin
	chmod +x /usr/local/sbin/page-admin
}

# Runs the playbook, whose summary must have the text $1. Busy systems under emulation are paused for seconds.
playbook() {
	LC_ALL=C.UTF-8 ansible-playbook -i /root/inventory /root/play.yml --skip-tags install \
		-e ansible_python_interpreter=/usr/bin/python3 \
		-e 'options="--name shop --gfs2 /storage --lvm --max-pause 10s"' </dev/null 2>&1 | tee /run/played
	grep -q "$1" /run/played
}

# Puts the database on the second disk, and its service into the configuration file.
add_database() {
	version=$(ls /etc/postgresql)
	vgcreate --setautoactivation n db_vg /dev/disk/by-path/*-lun-1
	lvcreate -n data -l 100%FREE db_vg
	mkfs.ext4 -q -d /root/postgresql /dev/db_vg/data
	vgchange --activate n db_vg
	cat >>/etc/quorate/cluster.toml <<-END
		[[service]]
		name = "db"
		[[service.resource]]
		kind = "lvm"
		group = "db_vg"
		[[service.resource]]
		kind = "mount"
		device = "/dev/db_vg/data"
		directory = "/var/lib/postgresql"
		remove = ["$version/main/postmaster.pid"]
		[[service.resource]]
		kind = "address"
		address = "10.0.0.50/24"
		[[service.resource]]
		kind = "unit"
		unit = "postgresql@$version-main.service"
		check = ["/usr/lib/postgresql/$version/bin/pg_isready", "--host=10.0.0.50", "--timeout=15"]
	END
}

add_hook() {
	printf '%s\n' '[[hook]]' 'on = ["health", "alarm"]' 'program = "/usr/local/sbin/page-admin"' 'timeout_ms = 30000' \
		>>/etc/quorate/cluster.toml
}

# Succeeds if a test alarm reaches the hook.
alarm() {
	: >/root/paged
	quorate test-alarm
	grep 'test alarm' /root/paged
}

# Starts a client, which connects again after each move.
load() {
	systemd-run -q -u inserter -p Restart=always -p RestartSec=2 -p StartLimitIntervalSec=0 shop insert
}

# Inserts a new number each second, and notes each one that was committed.
insert() {
	id=${HOSTNAME#node}
	while sleep 1; do
		echo "INSERT INTO numbers VALUES ($EPOCHSECONDS$id) RETURNING n;"
	done | sql >>/root/synced-db
}

started() {
	sql -c 'SELECT pg_postmaster_start_time()'
}

# Succeeds if the command and the agent have a version that begins with $1.
runs() {
	quorate version | grep -F "quorate $1"
	quorate status --json | grep -oF "\"version\":\"$1"
}

# Succeeds if `life well` does, the client commits, and the table has each of its numbers once.
well() {
	life well storage
	[ /root/synced-db -nt /run/asked ]
	sort /root/synced-db >/run/synced
	sql -c 'SELECT n FROM numbers' | sort >/run/rows
	wrong=$(comm -23 /run/synced /run/rows && uniq -d /run/rows)
	[ -z "$wrong" ] || { echo "LOST OR DOUBLED ROWS: $wrong"; return 1; }
}

"$@"
