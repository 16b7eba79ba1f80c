# Follows disks.sh, and prints the other facts about this machine.
exec 2>/dev/null
(. /etc/os-release && fact "system $PRETTY_NAME")
kernel=$(uname -r)
fact "kernel $kernel"
boot=$(cat /proc/sys/kernel/random/boot_id)
fact "boot $boot"
fact "hypervisor $(systemd-detect-virt)"
quorate version
[ ! -e /var/lib/dpkg/info/quorate.list ] || echo packaged
for program in apt-get mkfs.gfs2 mkfs.ext4 sfdisk; do
	command -v $program >/dev/null || fact "lacks $program"
done
for module in dlm gfs2; do
	[ -d /sys/module/$module ] || modprobe -qn $module || fact "lacks $module"
done
grep -hxE 'corosync|pacemakerd|dlm_controld|sbd' /proc/[0-9]*/comm |
	sed 's/^/rival /;q'
[ -z "$(ls /sys/class/iscsi_session)" ] ||
	sed -n 's/^InitiatorName=/initiator /p' /etc/iscsi/initiatorname.iscsi
grep -qvx pcie /sys/class/nvme/*/transport &&
	fact "nvme-host $(cat /sys/class/nvme/*/hostid | head -n 1)"

ip -o address show up scope global | while read -r _ interface _ address flags; do
	case "$interface $flags" in
	docker* | virbr* | podman* | lxcbr* | *temporary*) continue ;;
	*dynamic*) kind=dynamic ;;
	*) kind=static ;;
	esac
	[ -e "/sys/class/net/$interface/device" ] || fact "virtual $interface"
	fact "address $address $interface $(cat "/sys/class/net/$interface/address") $kind"
done
sed 's/^/mac /' /sys/class/net/*/address
ip route show default | while read -r _ _ router _; do
	! ping -c 1 -W 1 "$router" >/dev/null || fact "router $router"
done

watchdog=/sys/class/watchdog/watchdog0
if ! grep -qsE '^[^#]*(dog|wdt|esb)|# watchdog$' /etc/quorate/modules; then
	if driver=$(readlink $watchdog/device/driver/module); then
		# The driver of the chipset creates the device of this watchdog.
		[ "${driver##*/}" != iTCO_wdt ] || fact "watchdog lpc_ich"
		fact "watchdog ${driver##*/}"
	elif grep -q i6300ESB $watchdog/identity; then
		# The driver of QEMU's watchdog makes no link to its device.
		fact "watchdog i6300esb"
	elif modprobe -qn softdog; then
		fact "watchdog softdog"
	fi
fi
! grep -qx active $watchdog/state || echo watchdog-open

[ -z "$agent" ] || fact "gate $(quorate gate --json)"
[ ! -e "/run/quorate/gate-$(echo "$boot" | tr -d -)" ] || echo gate-was-open
fact "source $(sha256sum </etc/quorate/cluster.toml)"
sed -n 's/^ *version *= *\([0-9]*\).*/source-version \1/p' /etc/quorate/cluster.toml
fact "config $(od -An -v -tx1 /etc/quorate/config | tr -d ' \n')"
for file in /etc/fstab /etc/quorate/config /etc/quorate/cluster.toml; do
	[ ! -e $file ] || cat $file >/dev/null || fact "unreadable $file"
done
grep '' /etc/quorate/allowed | sed 's/^/allowed /'
for image in /boot/initr*-"$kernel" /boot/initr*-"$kernel".img; do
	for file in config modules allowed; do
		[ -e "$image" ] && [ /etc/quorate/$file -nt "$image" ] && echo old-initramfs
	done
done
awk '$1 !~ /^#/ && NF > 2 { print "fstab", $2, $3 }' /etc/fstab
grep ^/dev/ /proc/mounts | while read -r device at kind _; do
	fact "mounted $at $kind"
	[ "$kind" = gfs2 ] || continue
	dd if="$device" iflag=nocache count=0
	fact "journals $at $(gfs2_edit -p jindex "$device" | grep -c ' journal[0-9]')"
done
