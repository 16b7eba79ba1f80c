# The steps start the servers that they need.
systemctl disable smbd nmbd ctdb nfs-server corosync o2cb ocfs2
systemctl mask samba-ad-dc
# Our package conflicts with dlm-controld, which is therefore only unpacked.
apt-get download dlm-controld
dpkg --extract dlm-controld_*.deb /opt/dlm
rm dlm-controld_*.deb
update-initramfs -u
