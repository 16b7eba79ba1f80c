# Adds the daemons and Pacemaker to the smallest system. None is enabled.
printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
ln -sf /bin/true /usr/sbin/update-initramfs
apt-get install -y --no-install-recommends apache2 postgresql mariadb-server curl procps psmisc \
	pacemaker pacemaker-cli-utils corosync resource-agents
rm /usr/sbin/policy-rc.d
systemctl disable apache2 postgresql mariadb pacemaker corosync e2scrub_reap
systemctl mask timers.target getty.target
printf '127.0.0.1 localhost\n10.0.0.1 node1\n10.0.0.2 node2\n' >/etc/hosts
echo "listen_addresses = '*'" >/etc/postgresql/15/main/conf.d/lab.conf
printf '[mysqld]\nbind-address = 0.0.0.0\nskip-name-resolve\n' >/etc/mysql/mariadb.conf.d/99-lab.cnf
cd /opt && apt-get download apache2 apache2-bin postgresql-15
