spare=$(echo /dev/disk/by-path/*-scsi-0:0:0:1)

has_sbd() {
	grep -q fence_sbd /root/fence.xml
}

is_ready() {
	systemctl -q is-active multi-user.target
	! systemctl -q is-enabled pacemaker || crm_mon -1 | grep -q 'Online: . node1 node2 node3'
}

# SBD gets its default times: 5 s for the watchdog, and 10 s for a message.
prepare() {
	! has_sbd || sbd -d "$spare" create
}

start_node() {
	if has_sbd; then
		echo "SBD_DEVICE=$spare" >>/etc/default/sbd
		systemctl -q enable sbd
	fi
	systemctl -q enable --now corosync pacemaker
}

start_load() {
	crm_attribute --type op_defaults --name timeout --update 90s
	crm_attribute --type rsc_defaults --name resource-stickiness --update 100
	[ "$1" = web ] || crm_attribute --name no-quorum-policy --update freeze
	for file in fence load; do
		sed "s,@DISK@,$disk,; s,@SPARE@,$spare," /root/$file.xml | cibadmin --create --scope resources --xml-pipe
	done
}

# A move leaves a constraint behind.
wait_idle() {
	crm_resource --wait
	[ "$(hostname)" != node1 ] || ! grep -q '"web"' /root/load.xml || crm_resource --resource web --clear
}

move() {
	crm_resource --resource web --move --node "$1"
	# `crm_resource --wait` would take this node's processor from the stop.
	while [ -e /sys/fs/ext4/dm-0 ]; do sleep 1; done
}

steps() {
	membership='A processor failed|A new membership'
	since_settled "$membership|Operation .*targeting|was terminated|Result of (start|stop)|fence (request|result)"
}
