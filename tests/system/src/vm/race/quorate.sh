is_ready() {
	systemctl -q is-active multi-user.target
	systemctl -q is-active quorate-services
	quorate status --json | grep -q '"total_votes":5'
}

prepare() {
	quorate wait --active
	[ "$1" = gfs2 ] || quorate service stop web --yes
}

start_node() {
	[ "$1" = web ] ||
		echo "$disk /storage gfs2 noatime,_netdev,nofail,x-systemd.requires=quorate-active.target 0 0" >>/etc/fstab
	systemctl daemon-reload
}

start_load() {
	[ "$1" = gfs2 ] || quorate service start web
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
