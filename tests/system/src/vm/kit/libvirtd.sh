# shellcheck shell=sh
# Runs a system daemon of libvirt with its sockets in the directory $1. The caller has made namespaces for mounts,
# network and processes, so the machine's own libvirt is neither seen nor changed.
set -eu
own=$1
mount -t tmpfs tmpfs /run
for directory in /etc /var/lib /var/cache /var/log; do
    layer=/run/layers$directory
    mkdir -p $layer/upper $layer/work
    mount -t overlay overlay -o lowerdir=$directory,upperdir=$layer/upper,workdir=$layer/work $directory
    mkdir -p $directory/libvirt
    mount -t tmpfs tmpfs $directory/libvirt
done
# The daemon looks these up, although the kit's domains name their owner themselves.
getent group libvirt-qemu >/dev/null || echo 'libvirt-qemu:x:64055:' >>/etc/group
getent passwd libvirt-qemu >/dev/null || echo 'libvirt-qemu:x:64055:64055::/:/bin/false' >>/etc/passwd
# With a user who cannot open /dev/kvm, the daemon would probe QEMU anew for every command.
cat >/etc/libvirt/qemu.conf <<END
user = "root"
group = "root"
cgroup_controllers = []
namespaces = []
security_driver = "none"
remember_owner = 0
END
cat >/etc/libvirt/libvirtd.conf <<END
unix_sock_dir = "$own"
auth_unix_rw = "none"
END
ip link set lo up
/usr/sbin/virtlogd --daemon
/usr/sbin/libvirtd
