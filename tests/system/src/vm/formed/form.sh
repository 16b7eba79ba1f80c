# Does in the system's tree what would take minutes under emulation.
set -e
mv /usr/sbin/update-initramfs /usr/sbin/update-initramfs.real
ln -s /bin/true /usr/sbin/update-initramfs
dpkg --install /tmp/quorate.deb /srv/mirror/gfs2-utils*.deb >/dev/null
systemctl -q disable multipathd.service multipathd.socket firewalld o2cb ocfs2

# The package's hook puts the agent into this initramfs. In the VMs a stand-in
# appends the present agent and configuration, which the kernel unpacks over it.
echo none >/etc/quorate/config
echo i6300esb >/etc/quorate/modules
mkinitramfs -o /boot/with-agent "$(ls /lib/modules)"
rm /etc/quorate/config /usr/sbin/update-initramfs
install /dev/stdin /usr/sbin/update-initramfs <<'END'
#!/bin/sh
# A stand-in of the lab. update-initramfs.real takes a minute under emulation.
[ -s /etc/quorate/config ] && [ -x /usr/sbin/quorate ] && [ ! -e /etc/quorate/late-start ] ||
	exec update-initramfs.real "$@"
cd / && find etc/quorate usr/sbin/quorate usr/lib/quorate/start | cpio --quiet -o -H newc |
	zstd -q -1 | cat /boot/with-agent - >/initrd.img
sync /initrd.img
END

# The console is for people, and the second line for the lab.
cat >/etc/systemd/system/lab-shell.service <<'END'
[Service]
ExecStart=/bin/bash --login
User=root
WorkingDirectory=/root
Restart=always
SendSIGHUP=yes
IgnoreSIGPIPE=no
StandardInput=tty-force
TTYPath=/dev/ttyS0
TTYColumns=80
TTYRows=24
END
