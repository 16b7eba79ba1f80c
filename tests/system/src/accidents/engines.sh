# shellcheck shell=sh
# Adds Podman and Docker to the smallest system. Neither is enabled.
printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
ln -sf /bin/true /usr/sbin/update-initramfs
apt-get install -y --no-install-recommends podman docker.io docker-cli busybox-static curl procps
rm /usr/sbin/policy-rc.d
systemctl disable docker.service docker.socket containerd.service
systemctl mask timers.target getty.target
