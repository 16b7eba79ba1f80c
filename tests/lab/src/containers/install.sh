# Adapts a Debian tree to life in a container, and installs /quorate.deb.
set -eu
: >/etc/fstab
rm /etc/systemd/system/multi-user.target.wants/lab-*
ln -sf /bin/true /usr/sbin/update-initramfs
systemctl --quiet mask systemd-sysctl systemd-binfmt systemd-modules-load \
	systemd-remount-fs systemd-pstore systemd-udevd lvm2-monitor console-getty
dpkg --install /quorate.deb >/dev/null

# The package's own units, with an agent whose disks are files. Its exit code
# 86 stands for a reset, which cuts the cable of /dev/shared and ends all
# processes of the container at once.
mkdir /etc/systemd/system/quorate.service.d
cat >/etc/systemd/system/quorate.service.d/lab.conf <<'END'
[Service]
Type=exec
RemainAfterExit=no
Environment=WRITER_EMULATE=/disks/data1/disk-part2 WRITER_LOG=/disks/%H.log
ExecStart=
ExecStart=/bin/sh -c 'exec quorate agent --config /etc/quorate/config --emulate /disks \
    --node $$(cat /etc/quorate/node) 2>>/disks/%H.log'
ExecStartPost=
ExecStartPost=/bin/sh -c 'until [ -S /run/quorate/quorate ]; do sleep 0.1; done'
ExecStopPost=/bin/sh -c '[ "$$EXIT_STATUS" != 86 ] || \
    { blockdev --setro /run/cable; echo 1 >/sys/fs/cgroup/cgroup.kill; }'
END
