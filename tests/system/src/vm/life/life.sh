#!/bin/sh
# The applications and the judges of life.txt: `life FUNCTION ARGUMENT...`.
set -e

# Gives the machine its name, its network and two paths to the target.
prepare() {
	lab name
	lab by_ifupdown plain
	ifup -a
	lab iscsi automatic
	read -r portal target </sys/class/dmi/id/product_serial
	iscsiadm -m iface -I second -o new
	iscsiadm -m iface -I second -o update -n iface.initiatorname -v "iqn.2016-01.test.quorate:$(hostname)-second"
	iscsiadm -m node -T "$target" -p "$portal,1" -I second -o new
	iscsiadm -m node -o update -n node.startup -v automatic
	iscsiadm -m node -I second --login
	udevadm wait /dev/sdb
	touch /run/same-boot
}

# Starts a writer for /$1. No mount wants the unit, so only the command that has stopped it brings it back.
load() {
	printf '%s\n' [Unit] "RequiresMountsFor=/$1" [Service] "WorkingDirectory=/$1" "ExecStart=life write $1" \
		>"/etc/systemd/system/writer-$1.service"
	systemctl start "writer-$1"
}

# Appends to one file with the other nodes, and notes each record that was synced. A shell would start five programs
# for each record, which under emulation takes a third of a processor.
write() {
	exec perl -MIO::Handle -e '
		my ($node, $synced) = @ARGV;
		while (sleep 1) {
			my $record = "$node $$ " . time . "\n";
			open my $log, ">>", "log" or die $!;
			flock $log, 2 and syswrite($log, $record) == length $record and $log->sync and close $log or die $!;
			open my $note, ">>", $synced or die $!;
			syswrite $note, $record;
		}' "$(hostname)" "/root/synced-$1"
}

# Succeeds if /$1/log has every record of the file $2.
has_all() {
	cp "$2" /run/synced
	[ -s /run/synced ]
	grep -avxFf "/$1/log" /run/synced || [ $? != 1 ] || return 0
	echo "LOST RECORDS of $1"
	return 1
}

# Succeeds if the machine is healthy, and `works` does.
well() {
	quorate check
	works "$@"
}

# Succeeds if the machine was never reset, and its writers work and have lost nothing.
works() {
	[ -e /run/same-boot ]
	touch /run/asked
	sleep 3
	for name; do
		[ "/root/synced-$name" -nt /run/asked ]
		has_all "$name" "/root/synced-$name"
	done
}

# Runs a command until it has printed $1, and then hangs up as a lost connection does.
interrupt() {
	text=$1 && shift
	: >/run/interrupted
	setsid "$@" >/run/interrupted 2>&1 </dev/null &
	until grep -q "$text" /run/interrupted; do
		kill -0 $! || { cat /run/interrupted; return 1; }
		sleep 0.2
	done
	kill -s HUP -- -$!
	cat /run/interrupted
}

# Succeeds if the command is refused with the text $1.
refused() {
	text=$1 && shift
	"$@" >/run/refused 2>&1 && code=0 || code=$?
	cat /run/refused
	[ $code = 1 ]
	tr -s ' \n' ' ' </run/refused | grep -q "$text"
}

# Succeeds if the command finds its goal reached.
reached() {
	"$@" >/run/reached
	cat /run/reached
	! grep -qE '^(Plan:|Installs)' /run/reached
}

# Runs a command, and meanwhile writes all UDP datagrams of this machine to /run/capture.
captured() {
	rm -f /run/capture
	perl -e '
		my ($af_packet, $sock_dgram, $all_protocols, $udp) = (17, 2, 0x300, 17);
		socket my $link, $af_packet, $sock_dgram, $all_protocols or die $!;
		open my $capture, ">", "/run/capture" or die $!;
		while (sysread $link, my $packet, 65536) {
			syswrite $capture, $packet if vec($packet, 9, 8) == $udp;
		}' &
	until [ -s /run/capture ]; do
		kill -0 $!
		sleep 0.2
	done
	"$@" && code=0 || code=$?
	kill $!
	return $code
}

# Prints which of the capture and the quorum disk, the first partition of the disk, have the text $1.
exposed() {
	dd if=/dev/sda1 of=/run/dump iflag=direct bs=1M status=none
	[ "$(head -c 4 /run/dump)" = QRTE ]
	grep -lF "$1" /run/capture /run/dump | xargs echo in:
}

# Makes /run/next.deb, which is the package with the second build, and with a later version. Each digit
# becomes a 9, so the binary keeps its length.
next_package() {
	dpkg-deb -R /opt/*.deb /run/next
	cp /opt/second-build /run/next/usr/sbin/quorate
	VERSION=$(quorate version | grep -o '[0-9][0-9.]*' | head -n 1) \
		perl -pi -e 's/\Q$ENV{VERSION}\E/$& =~ y|0-9|9|r/ge' /run/next/DEBIAN/control /run/next/usr/sbin/quorate
	dpkg-deb -Znone -b /run/next /run/next.deb
}

"$@"
