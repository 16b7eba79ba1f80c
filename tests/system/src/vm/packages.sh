# Installs $packages. The initramfs has only the drivers of the board.
printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
echo MODULES=list > /etc/initramfs-tools/conf.d/lab
printf '%s\n' virtio_pci virtio_blk virtio_net virtio_scsi sd_mod crc32c_generic ext4 >> /etc/initramfs-tools/modules
apt-get install -y --no-install-recommends $packages
rm /usr/sbin/policy-rc.d
systemctl mask timers.target getty.target e2scrub_reap.service
