#!/bin/sh
# The administrator's work under either cluster manager: `lab FUNCTION ARGUMENT...`.
set -ef
[ -e /etc/quorate/config ] && manager=quorate || manager=pacemaker

# Replaces quorate by Pacemaker with its defaults, and a power switch that always works.
use_pacemaker() {
	rm /etc/quorate/config
	printf '%s\n' 'totem {' 'version: 2' 'cluster_name: lab' '}' 'quorum {' 'provider: corosync_votequorum' \
		'two_node: 1' '}' 'nodelist {' >/etc/corosync/corosync.conf
	printf 'node {\nnodeid: %s\nname: node%s\nring0_addr: 10.0.0.%s\n}\n' 1 1 1 2 2 2 >>/etc/corosync/corosync.conf
	printf '}\nsystem {\nallow_knet_handle_fallback: yes\n}\n' >>/etc/corosync/corosync.conf
	printf '#!/bin/sh\nexec lab power_switch\n' | install /dev/stdin /usr/sbin/fence_lab
	systemctl -q enable corosync pacemaker
}

# A fence agent. The scenario resets the node for which it finds a file, and removes the file.
power_switch() {
	eval "$(grep -E '^(action|nodename)=')"
	case $action in
	metadata) echo '<resource-agent name="fence_lab"><parameters/>' \
		'<actions><action name="reboot"/></actions></resource-agent>' ;;
	reboot | off)
		: >"/disks/reset-$nodename"
		while [ -e "/disks/reset-$nodename" ]; do sleep 0.1; done
		;;
	esac
}

# Writes the init script $1 with these commands for start, stop and status.
script() {
	printf '#!/bin/sh\ncase $1 in\nstart) %s ;;\nstop) %s ;;\nstatus) %s ;;\nesac\n' "$2" "$3" "$4" |
		install /dev/stdin "/etc/init.d/$1"
}

# Copies this directory to the shared file system.
seed() {
	mount /dev/shared /mnt && cp -a "$1/." /mnt && umount /mnt
}

# Prints the number of sectors that this node has written or discarded on /dev/shared, with those in its cache.
sectors() {
	sync /dev/shared || true
	awk '{ print $7 + $14 }' "/sys/dev/block/$(stat -c %Hr:%Lr /run/cable)/stat"
}

count_sectors() {
	sectors >/run/sectors
}

# Succeeds if this node has written nothing since `count_sectors`.
wrote_nothing() {
	written=$(($(sectors) - $(cat /run/sectors)))
	echo "$(hostname) has written $written sectors"
	[ $written = 0 ]
}

# Starts the unit `writer`. It keeps /dev/shared open, and tries again and again to write its unused first sector.
start_writer() {
	systemd-run --unit=writer perl -MIO::Handle -e 'open DISK, "+<", "/dev/shared" or die; open MARK, ">", "/run/writer";
		do { sysseek DISK, 0, 0; syswrite DISK, "w" x 512; DISK->sync } until select undef, undef, undef, 0.1'
	until [ -e /run/writer ]; do sleep 0.1; done
}

# Stores the records $2 to $3 durably below the directory $1.
store() {
	for n in $(seq "$2" "$3"); do
		mkdir "$1/record$n"
		echo "$n" >"$1/record$n/number"
		sync "$1/record$n/number" "$1/record$n" "$1"
	done
}

# Succeeds if the directory $1 has the records 1 to $2.
has_records() {
	found=$(for n in $(seq "$2"); do grep -asx "$n" "$1/record$n/number" || true; done | wc -l)
	echo "$found of $2 records are there"
	[ "$found" = "$2" ]
}

# Makes the image localhost/web for the engine $1. Its server notes each start in /data, and serves that directory.
make_image() {
	install -D /usr/bin/busybox /root/image/busybox
	printf '%s\n' '#!/busybox sh' 'trap exit TERM' 'echo start >>/data/starts && /busybox sync /data/starts /data' \
		'/busybox httpd -f -h /data & wait' | install /dev/stdin /root/image/serve
	tar -C /root/image -c . | $1 import --change 'CMD ["/serve"]' - localhost/web
}

# A node is a container itself. Its root is an overlay, and it may set no limit. It may make no device either, which
# runc can do without, but not crun.
adapt_engines() {
	mkdir -p /etc/docker
	echo '{"storage-driver": "vfs", "bridge": "none", "iptables": false}' >/etc/docker/daemon.json
	printf '[storage]\ndriver = "vfs"\ngraphroot = "/var/lib/containers"\nrunroot = "/run/containers"\n' \
		>/etc/containers/storage.conf
	printf '[containers]\npids_limit = 0\ndefault_ulimits = []\n[engine]\nruntime = "runc"\n' \
		>/etc/containers/containers.conf
}

# Succeeds if the container that has the floating IP finds $1 starts in its volume.
has_starts() {
	[ "$(curl -sf http://10.0.0.50/starts | wc -l)" = "$1" ]
}

# Adds the line $1 to /etc/fstab. systemd skips the devices there if /sys is read-only, and then has no units for them.
add_to_fstab() {
	printf '#!/bin/sh\nexec unshare --mount lab generate_mounts "$@"\n' |
		install -D /dev/stdin /etc/systemd/system-generators/systemd-fstab-generator
	sed 's/%i\.device//' /lib/systemd/system/systemd-fsck@.service >/etc/systemd/system/systemd-fsck@.service
	echo "$1" >>/etc/fstab
	systemctl daemon-reload
}

generate_mounts() {
	mount -t tmpfs writable /sys
	/lib/systemd/system-generators/systemd-fstab-generator "$@"
}

# Sets all services. The words are:
#   service:NAME[:NODE]   begins one, which prefers this node or else node1
#   address[:IP], mount:DIRECTORY[:DEVICE], requires:DIRECTORY, unit:NAME[:TYPE], program:NAME, agent:TYPE[:A=B,...]
#   failback
#   KEY=VALUE, @FILE      a line or a file of TOML
# Under quorate each node prepares itself, and node1 applies it.
define() { "define_$manager" "$@"; }

define_quorate() {
	echo >>/etc/quorate/versions
	sed "s/^version.*/version = $(($(wc -l </etc/quorate/versions) + 1))/" /disks/cluster.toml >/root/cluster.toml
	for word; do toml "$word" $(echo "$word" | tr : ' '); done >>/root/cluster.toml
	chmod 600 /root/cluster.toml
	sed -nE 's/^directory/mount/; s/^(mount|unit|agent|program) = .(.*).$/\1 \2/p' /root/cluster.toml \
		>/etc/quorate/allowed
	quorate config compile /root/cluster.toml -o /etc/quorate/config
	[ "$(hostname)" != node1 ] || quorate config apply /root/cluster.toml --yes --timeout 100 ${FORCE:+--force}
}

toml() {
	case $2 in
	address | mount | requires | unit | program | agent) echo "[[service.resource]]\nkind = '$2'" ;;
	esac
	case $2 in
	service) echo "[[service]]\nname = '$3'\nnodes = ['node${4:-1}', 'node$((3 - ${4:-1}))']" ;;
	failback) echo 'failback = true' ;;
	address) echo "address = '${3:-10.0.0.50}/24'" ;;
	mount) echo "device = '${4:-/dev/shared}'\ndirectory = '$3'" ;;
	requires) echo "directory = '$3'" ;;
	unit) echo "unit = '$3.${4:-service}'" ;;
	program) echo "program = '/etc/init.d/$3'" ;;
	agent) echo "agent = 'heartbeat:$3'\nparameters = ['$(echo "$4" | sed "s/,/', '/g")']" ;;
	@*) cat "${1#@}" ;;
	*) echo "$1" ;;
	esac
}

# Pacemaker keeps its defaults, and each resource gets the operations that its agent advises, as from
# `pcs resource create`. A stickiness stands for a service without `failback`.
define_pacemaker() {
	[ "$(hostname)" = node1 ] || return 0
	stickiness=100 group= places= count=0
	{
		echo '<configuration><crm_config/>' && cibadmin --query --scope nodes
		echo '<resources><primitive id="power" class="stonith" type="fence_lab">'
		pairs instance power 'pcmk_host_list=node1 node2' && echo '</primitive>'
		for word; do cib $(echo "$word" | tr : ' '); done
		echo "</group></resources><constraints>$places</constraints>"
		echo "<rsc_defaults>$(pairs meta all resource-stickiness=$stickiness)</rsc_defaults>"
		echo '</configuration>'
	} >/root/cib.xml
	cibadmin --replace --scope configuration --xml-file /root/cib.xml
}

cib() {
	case $1 in
	service)
		echo "${group:+</group>}<group id='$2'>" && group=$2
		places="$places<rsc_location id='$2-place' rsc='$2' node='node${3:-1}' score='50'/>"
		;;
	failback) stickiness=0 ;;
	address) cib agent IPaddr2 "ip=${2:-10.0.0.50},cidr_netmask=24" ;;
	mount) cib agent Filesystem "device=/dev/shared,directory=$2,fstype=ext4" ;;
	unit) primitive "systemd:$2" "class='systemd' type='$2'" ;;
	program) primitive "lsb:$2" "class='lsb' type='$2'" ;;
	agent) primitive "ocf:heartbeat:$2" "class='ocf' provider='heartbeat' type='$2'" $(echo "$3" | tr , ' ') ;;
	esac
}

primitive() {
	count=$((count + 1)) advice=$(crm_resource --show-metadata "$1") && echo "<primitive id='r$count' $2>" && shift 2
	pairs instance r$count "$@"
	echo '<operations>'
	for action in start stop monitor; do
		line=$(echo "$advice" | grep -m1 "<action name=.$action")
		echo "<op id='r$count-$action' name='$action' $(echo "$line" | grep -o 'timeout="[^"]*"')"
		echo "$(echo "$line" | grep -o 'interval="[^"]*"' || echo 'interval="0"')/>"
	done
	echo '</operations></primitive>'
}

pairs() {
	kind=$1 id=$2 && shift 2
	echo "<${kind}_attributes id='$id-$kind'>"
	for pair; do echo "<nvpair id='$id-${pair%%=*}' name='${pair%%=*}' value='${pair#*=}'/>"; done
	echo "</${kind}_attributes>"
}

# Succeeds if this node is a member, and under Pacemaker the other one too.
whole() {
	case $manager in
	quorate) systemctl -q is-active quorate-services && quorate wait --active --timeout 1 ;;
	*) crm_mon -1 | grep -q 'Online: . node1 node2' ;;
	esac
}

# Asks for service $1 to move to node $2.
move() {
	case $manager in
	quorate) quorate service move "$1" "node$2" --yes --timeout 100 || [ $? = 1 ] ;;
	*) crm_resource --move --resource "$1" --node "node$2" ;;
	esac
}

# Succeeds if the output of quorate's command $1 has the text $2, wherever its lines break.
says() {
	quorate $1 2>&1 | tr -s ' \n' ' ' | grep "$2"
}

# The hook. It notes its verdict, then the gauge, the exit code of the check, and the kinds of reasons.
record_health() {
	quorate check || code=$?
	gauges=$(quorate metrics | sed -n 's/^quorate_health //p; s/^quorate_health_reason{reason="\([^"]*\).* 1$/\1/p')
	echo $QUORATE_HEALTH check=${code:-0} gauge=$gauges "($QUORATE_TEXT)" >>"/disks/health-$QUORATE_SELF"
}

# Succeeds if hook, exit code and gauge have all told the verdict $1, with a reason of the kind $2.
told() {
	case $1 in ok) code=0 ;; degraded) code=1 ;; critical) code=2 ;; esac
	grep "^$1 check=$code gauge=$code [a-z -]*$2" "/disks/health-$(hostname)"
}

# Succeeds if the hook has never been told a verdict that begins with $1.
never_told() {
	! grep -s "^$1" "/disks/health-$(hostname)"
}

# Imports a service with an address, a file system on $1 and the daemon $2, and defines it.
import() {
	echo "<cluster name='lab'><clusternodes><clusternode name='10.0.0.1'/></clusternodes><rm><service name='s'>
		<fs name='f' device='/dev/shared' mountpoint='$1'/><ip address='10.0.0.50'/>$2
		</service></rm></cluster>" >/root/conf
	quorate config import /root/conf | sed -n '/^..service.resource/,$p' >/root/imported
	define service:s @/root/imported
}

"$@"
