quorate child forget-mounts
cd /etc/quorate
rm -f config modules allowed untyped-mounts no-watchdog by-setup iscsi-targets
nft delete table inet quorate 2>/dev/null || true
[ ! -e firewalld-rules ] || while read -r zone rule; do
  set -- -q --zone "$zone" --remove-rich-rule "$rule"
  firewall-cmd "$@" && firewall-cmd --permanent "$@" || true
done <firewalld-rules
rm -f dlm.nft firewalld-rules /etc/udev/rules.d/99-quorate-timeouts.rules
rm -f /etc/multipath/conf.d/quorate-disks.conf /run/quorate/fstab
rm -rf /run/systemd/system.control/*.d/50-quorate.conf /var/lib/quorate
rm -rf /run/quorate/own /run/quorate/paths /run/quorate/paused /run/quorate/*.left
! systemctl -q is-active multipathd || multipathd reconfigure
systemctl daemon-reload
if [ -e late-start ]; then rm late-start
elif command -v update-initramfs; then update-initramfs -u -k all
elif command -v dracut; then dracut --quiet --regenerate-all --force
fi
sync
