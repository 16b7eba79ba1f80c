# The VMs boot often, and under emulation each of these costs seconds.
set -e
printf 'blacklist %s\n' kvm_amd ahci pcspkr psmouse i2c_i801 lpc_ich evdev \
	button serio_raw qemu_fw_cfg vga16fb cfg80211 >/etc/modprobe.d/lab.conf
systemctl -q mask timers.target getty.target e2scrub_reap \
	systemd-binfmt modprobe@drm modprobe@fuse modprobe@loop modprobe@dm_mod \
	modprobe@efi_pstore dev-hugepages.mount dev-mqueue.mount \
	sys-kernel-debug.mount sys-kernel-tracing.mount \
	ldconfig systemd-journal-catalog-update systemd-sysusers systemd-udev-load-credentials
mkdir /etc/systemd/system-generators
for name in debug getty gpt-auto hibernate-resume rc-local run ssh system-update sysv tpm2; do
	ln -s /dev/null /etc/systemd/system-generators/systemd-$name-generator
done
