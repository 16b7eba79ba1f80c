spare=${disk%0}1

after_login() {
	udevadm wait "$spare"
}

has_sbd() {
	grep -q fence_sbd /root/fence.xml
}

is_ready() {
	systemctl -q is-active multi-user.target
	! systemctl -q is-enabled pacemaker || crm_mon -1 | grep -q 'Online: . node1 node2 node3'
}

# SBD gets its default times: 5 s for the watchdog, and 10 s for a message.
prepare() {
	has_sbd || return 0
	sbd -d "$spare" create
	# Nodes that start together would take the same slot.
	for node in node1 node2 node3; do sbd -d "$spare" allocate $node; done
}

start_node() {
	units='corosync pacemaker'
	if has_sbd; then
		echo "SBD_DEVICE=$spare" >>/etc/default/sbd
		units="$units sbd"
	fi
	# Otherwise the helper for init scripts has systemd reload six times.
	SYSTEMCTL_SKIP_SYSV=1 systemctl -q enable $units
	systemctl start pacemaker || ! journalctl -n 30 -o cat
}

# Each node has a portal of its own, and so another name by path.
by_wwn() {
	echo "/dev/disk/by-id/wwn-$(udevadm info -q property --value --property ID_WWN_WITH_EXTENSION "$1")"
}

start_load() {
	# Under emulation the check of the schema makes the CIB start so late that the fencer gives it up.
	cibadmin --modify --xml-text '<cib validate-with="none"/>'
	crm_attribute --type op_defaults --name timeout --update 90s
	crm_attribute --type rsc_defaults --name resource-stickiness --update 100
	[ "$1" = web ] || crm_attribute --name no-quorum-policy --update freeze
	for file in fence load; do
		sed "s,@DISK@,$(by_wwn "$disk"),; s,@SPARE@,$(by_wwn "$spare")," /root/$file.xml |
			cibadmin --create --scope resources --xml-pipe
	done
}

# A plain monitor does not touch the disk. This one reads from it, and tolerates
# the same stall as quorate does by default.
watch_storage() {
	cibadmin --modify --xml-text '<primitive id="mount"><operations>
		<op id="mount-read" name="monitor" interval="5s" timeout="30s" on-fail="fence">
		<instance_attributes id="mount-read-parameters">
		<nvpair id="mount-read-level" name="OCF_CHECK_LEVEL" value="10"/>
		</instance_attributes></op></operations></primitive>'
	crm_resource --wait
}

leader() {
	crmadmin --dc_lookup | sed -n 's/.*node//p'
}

# A move leaves a constraint behind, whose removal starts the scheduler again.
wait_idle() {
	[ "$(hostname)" = node1 ] || return 0
	crm_resource --wait
	! grep -q '"web"' /root/load.xml || crm_resource --resource web --clear
	until crmadmin --status "node$(leader)" | grep -q S_IDLE; do sleep 1; done
}

move() {
	crm_resource --resource web --move --node "$1"
	# `crm_resource --wait` would take this node's processor from the stop.
	while [ -e /sys/fs/ext4/dm-0 ]; do sleep 1; done
}

steps() {
	membership='A processor failed|A new membership'
	since_mark "$membership|Operation .*targeting|was terminated|Result of (start|stop)|fence (request|result)"
}
