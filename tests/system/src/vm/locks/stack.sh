#!/bin/sh
# Switches a node between quorate and corosync with dlm_controld. All nodes must finish one verb before the next.
set -e

unmount() {
	umount /gfs2
}

stop() {
	if systemctl -q is-active dlm_controld; then
		systemctl stop dlm_controld
		systemctl stop corosync
	else
		quorate leave --yes --now --to-restart
		systemctl stop quorate
	fi
}

# The last agent leaves its reservation behind, which would keep dlm_controld's nodes from writing. One node runs this.
release() {
	quorate pr register lun:0 --key 1 --force
	quorate pr clear lun:0 --key 1 --force
}

# The argument is `quorate`, `ownership=0` or `ownership=1`.
start() {
	if [ "$1" = quorate ]; then
		# An agent demands a reboot after foreign writes, which might still be on their way. The unmount has ended them.
		rm /run/quorate/gate-* /run/quorate/diskstats
		systemctl start quorate
		quorate wait --active
		until quorate check; do sleep 0.2; done
	else
		# The udev rule for this link is in the package that is only unpacked.
		ln -sf ../dlm-monitor /dev/misc/
		systemctl start corosync
		until corosync-quorumtool -s | grep -q '^Total votes: *3'; do sleep 0.2; done
		systemd-run -q --unit dlm_controld --service-type notify /opt/dlm/usr/sbin/dlm_controld --foreground \
			--enable_fencing=0 --plock_rate_limit=0 "--plock_$1"
	fi
}

"$@"
