# Starts udev, open-iscsi and multipathd in a toolbox. All logs go to the second serial line.
export PATH=$PATH:/sbin
node=$(word quorate.node)
dmesg -c -n 1
ip link set lo up
ip link set eth0 up
ip link set eth1 up
ip addr add "10.0.0.$node/24" dev eth0
ip addr add 10.0.2.15/24 dev eth1
mkdir -p /etc/iscsi /run/lock /run/multipath /var
ln -s /run /var/run
echo root:x:0:0::/:/bin/sh > /etc/passwd
echo "InitiatorName=iqn.2016-01.test.quorate:node$node" > /etc/iscsi/initiatorname.iscsi
# A busy host must not look like a failed path.
printf 'node.conn[0].timeo.noop_out_%s = 0\n' interval timeout > /etc/iscsi/iscsid.conf
# A login through a cut path waits this long before the next attempt.
echo 'node.conn[0].timeo.login_timeout = 4' >> /etc/iscsi/iscsid.conf
ln -s /bin/udevadm /sbin/systemd-udevd
{
    systemd-udevd --daemon --resolve-names=never
    iscsid -f &
    multipathd -d -s &
} >/dev/ttyS1 2>&1

# Arguments: a name for the initiator port, and the TCP port of the relay.
log_in() {
    mkdir -p /etc/iscsi/ifaces
    printf 'iface.%s = %s\n' iscsi_ifacename "$1" transport_name tcp \
        initiatorname "iqn.2016-01.test.quorate:node$node-$1" > "/etc/iscsi/ifaces/$1"
    set -- -m node -T "$target" -p "10.0.2.2:$2,1" -I "$1"
    iscsiadm "$@" -o new && iscsiadm "$@" --login
}
log_out() { iscsiadm -m node -T "$target" -p "10.0.2.2:$1" --logout; }
# Waits until the maps have this many working paths in all.
await_paths() {
    until [ "$(dmsetup status --target multipath | grep -o ':[0-9]* A' | wc -l)" = "$1" ]; do sleep 0.5; done
}
# Fails if mq-deadline counts a real-time request on a path. It would hold all other requests back.
no_real_time_io() {
    grep -q debugfs /proc/mounts || mount -t debugfs none /sys/kernel/debug
    grep -v '^0 ' /sys/kernel/debug/block/sd*/sched/queued
    [ $? = 1 ]
}
start_agent() {
    WRITER_LOG=/dev/ttyS1 \
    quorate agent --node "$node" --self-fence exit --pid-file /run/agent >/dev/ttyS1 2>&1 &
}
# Reboots would take most of the run. So a self-fence only ends agent and writer. This removes their state, and gives
# multipathd the paths that the agent held back when it found its key gone.
as_after_reboot() {
    while pidof quorate writer; do sleep 0.2; done
    rm -rf /run/quorate
    udevadm settle
    for path in /sys/block/sd*; do echo add > "$path/uevent"; done
}
signal_agent() { kill "-$1" "$(cat /run/agent)"; }
signal_writer() { kill "-$1" $(cat "/proc/$(cat /run/agent)"/task/*/children); }
# Tries one write on each path of the data disk, past the map, as soon as that path can be read.
write_through_each_path() {
    for path in /sys/class/scsi_disk/*:"$data_lun"/device/block/*; do
        path=/dev/${path##*/}
        until dd if="$path" of=/tmp/block bs=4096 count=1 iflag=direct; do sleep 0.5; done
        ! dd if=/tmp/block of="$path" bs=4096 oflag=direct || return 1
    done
}
# The name of the map of a LUN that still has a path, working or not.
map_of() { cat /sys/class/scsi_disk/*:"$1"/device/block/*/holders/*/dm/name | head -n 1; }
map_queues() { dmsetup table "$(map_of "$1")" | grep queue_if_no_path; }
# Returns when a write waits in the map of a dead LUN. Its exit code goes to /run/write-status.
queue_write() {
    map_queues "$1" || return 1
    {
        dd if=/dev/zero of="/dev/mapper/$(map_of "$1")" bs=4096 count=1 oflag=direct 2>/dev/ttyS1
        echo $? >/run/write-status
    } &
    until grep -qs '^State:.D' "/proc/$(pidof dd)/status"; do sleep 0.5; done
}
