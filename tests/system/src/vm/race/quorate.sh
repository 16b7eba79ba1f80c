# As `quorate setup` would.
after_login() {
	echo "$target" >/etc/quorate/iscsi-targets
}

# The agent always does.
watch_storage() {
	:
}

is_ready() {
	systemctl -q is-active multi-user.target
	systemctl -q is-active quorate-services
	quorate status --json | grep -q '"total_votes":5'
}

prepare() {
	:
}

start_node() {
	[ "$1" = web ] ||
		echo "$disk /storage gfs2 noatime,_netdev,nofail,x-systemd.requires=quorate-active.target 0 0" >>/etc/fstab
	systemctl -q enable --now quorate
}

start_load() {
	:
}

wait_idle() {
	quorate wait --active
	! grep -q /storage /etc/fstab || systemctl start /storage
}

move() {
	quorate service move web "$1" --yes
}

leader() {
	quorate view --json | python3 -c 'import json, sys; print(json.load(sys.stdin)["view"]["coordinator"])'
}

steps() {
	since_mark ' quorate[][0-9]*: '
}
