#!/bin/sh
# The administrator's work around quorate in a stock system: `lab FUNCTION ARGUMENT...`.
set -e

# A bond changes the MAC addresses, so the first call notes card and number.
[ -s /etc/lab-card ] || grep ^52:54:00:00:00:0 /sys/class/net/*/address |
	sed 's|/sys/class/net/||; s|/.*:0| |' >/etc/lab-card
read -r card n </etc/lab-card
spare=enp0s17 address=10.0.0.$n/24 router=10.0.0.254

card() { echo "$card"; }

name() {
	echo "node$n" >/etc/hostname
	hostname "node$n"
}

# From the next boot on, manager $1 has the address on a plain card, a bond, a
# vlan or a bridge ($2).
network() {
	rm -f /etc/systemd/network/lab-* /etc/NetworkManager/system-connections/lab-*
	printf 'source interfaces.d/*\nauto lo\niface lo inet loopback\n' >/etc/network/interfaces
	echo nameserver 10.0.0.53 >/etc/resolv.conf
	systemctl -q --no-reload disable systemd-networkd NetworkManager
	"by_$1" "$2"
}

by_ifupdown() {
	case $1 in
	plain) set -- "$card" ;;
	bond) set -- bond0 "bond-slaves $card $spare" 'bond-mode active-backup' 'bond-miimon 100' "bond-primary $card" ;;
	vlan) set -- "$card.20" ;;
	bridge) set -- br0 "bridge_ports $card" 'bridge_fd 0' ;;
	esac
	top=$1 && shift
	printf '%s\n' "auto $top" "iface $top inet static" "address $address" "gateway $router" "$@" \
		>>/etc/network/interfaces
}

# nmcli 1.42 prints its warnings into the profile.
profile() {
	(umask 077 && nmcli --offline connection add con-name "$1" ifname "$@" | grep -v ^Warning \
		>"/etc/NetworkManager/system-connections/lab-$1.nmconnection")
}

by_NetworkManager() {
	systemctl -q --no-reload enable NetworkManager
	printf '[main]\nno-auto-default=*\n' >/etc/NetworkManager/conf.d/lab.conf
	: >/etc/resolv.conf
	case $1 in
	plain) set -- "$card" type ethernet ;;
	bond)
		for port in $card $spare; do profile "$port" type ethernet master bond0 slave-type bond; done
		set -- bond0 type bond bond.options "mode=active-backup,miimon=100,primary=$card"
		;;
	vlan) set -- vlan20 type vlan dev "$card" id 20 ;;
	bridge)
		profile "$card" type ethernet master br0 slave-type bridge
		set -- br0 type bridge stp no
		;;
	esac
	profile "$@" ipv4.method manual ipv4.addresses $address ipv4.gateway $router \
		ipv4.route-metric 100 ipv4.dns 10.0.0.53 ipv6.method link-local
}

by_networkd() {
	systemctl -q --no-reload enable systemd-networkd
	cd /etc/systemd/network
	top=${1}0 ports=$card
	case $1 in
	plain) top=$card ;;
	bond) key=Bond options='Mode=active-backup\nMIIMonitorSec=0.1' ports="$card $spare" ;;
	vlan) key=VLAN options=Id=20 ;;
	bridge) key=Bridge options=STP=no ;;
	esac
	printf '%b\n' "[Match]\nName=$top\n[Network]\nAddress=$address\nGateway=$router\nDNS=10.0.0.53" \
		IPv6AcceptRA=no >lab-top.network
	[ "$1" != plain ] || return 0
	printf '%b\n' "[NetDev]\nName=$top\nKind=$1\n[$key]\n$options" >lab-top.netdev
	printf '%b\n' "[Match]\nName=$ports\n[Network]\n$key=$top\nLinkLocalAddressing=no" >lab-ports.network
}

# Sends all for nodes 2 and 3 with a tag if $1 is vlan.
reach() {
	ip link delete tagged 2>/dev/null || true
	if [ "$1" = vlan ]; then
		ip link add tagged up link "$card" type vlan id 20
		for peer in 2 3; do ip route add 10.0.0.$peer dev tagged src "10.0.0.$n"; done
	fi
}

# Prints addresses, routes and DNS, without the number of this machine.
show_network() {
	ip route | grep -q "^default via $router"
	{
		ip -br -4 address
		ip route
		ip -6 route
		grep -hs -e ^nameserver -e ^DNS= /etc/resolv.conf /run/systemd/netif/state
	} | sed "s/10.0.0.$n\b/SELF/g" | sort
}

# Logs in to the lab's target, with node.startup $1.
iscsi() {
	read -r portal target </sys/class/dmi/id/product_serial
	if systemctl -q is-active NetworkManager; then
		nmcli connection add type ethernet ifname enp0s16 con-name san ip4 10.0.2.15/24 \
			ipv4.route-metric 200 ipv6.method disabled
		nmcli connection up san
	else
		printf 'auto enp0s16\niface enp0s16 inet static\naddress 10.0.2.15/24\n' >/etc/network/interfaces.d/san
		ifup enp0s16
	fi
	echo "InitiatorName=iqn.2016-01.test.quorate:node$n" >/etc/iscsi/initiatorname.iscsi
	iscsiadm -m node -T "$target" -p "$portal,1" -o new
	iscsiadm -m node -o update -n node.startup -v automatic
	# The daemon has the old name, and a stop may take 90 s.
	systemctl kill -s KILL iscsid || true
	systemctl restart iscsid open-iscsi
	iscsiadm -m node -o update -n node.startup -v "$1"
	udevadm wait /dev/sda
}

# Prints the name of the target's LUN $1 for the configuration.
wwid() {
	echo "wwid:$(cat /sys/class/scsi_disk/*:0:0:$1/device/wwid)"
}

# Finds the target's new LUNs, of which $1 is the last.
rescan() {
	iscsiadm -m session --rescan
	udevadm wait /dev/disk/by-path/*-lun-0 "$(echo /dev/disk/by-path/*-lun-0 | sed "s/0$/$1/")"
}

# Adds these LUNs to the configuration file.
add_disks() {
	for lun; do printf '[[data]]\nid = %s\ndevice = "%s"\n' $((lun + 1)) "$(wwid "$lun")"; done >>/etc/quorate/cluster.toml
}

# Deletes LUN $1 from it.
remove_disk() {
	sed -zi "s/\[\[data\]\]\nid = $(($1 + 1))\n[^\n]*\n//" /etc/quorate/cluster.toml
}

# Gives the first name of a SCSI disk to a stranger.
take_sda() {
	modprobe scsi_debug
	udevadm wait /dev/sda
}

# Fails if the agent has logged a warning. The arguments are for journalctl.
quiet() {
	journalctl -q -t quorate "$@" | grep -q .
	! journalctl -q -p warning -t quorate "$@" | grep .
}

healthy() {
	systemctl is-system-running --wait || { systemctl --failed; exit 1; }
	quorate wait --active --timeout 120
	quiet -b
}

# Succeeds if the client's two files are locked on this node, and grow.
serves_nfs() {
	for file in /srv/nfs/export/v3 /srv/nfs/export/v4; do
		bytes=$(stat -c %s $file)
		sleep 2
		[ "$(stat -c %s $file)" -gt "$bytes" ]
		grep "POSIX.*:$(stat -c %i $file) " /proc/locks
	done
}

# Prints the seconds from the start of the kernel to the root file system, and to the login.
boot_times() {
	dmesg | sed -n 's/^\[ *\([0-9.]*\)\] EXT4-fs (vda): mounted.*/root after \1 s/p'
	systemctl show -P ActiveEnterTimestampMonotonic multi-user.target | sed 's/\(.*\)\(......\)/login after \1.\2 s/'
}

"$@"
