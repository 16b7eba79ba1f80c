# shellcheck shell=sh
# Installs, upgrades and removes the .deb $1, and the .rpm files $2 and $3, in
# an overlay of this machine's root. The caller supplies the namespaces.
set -eux
mkdir layers root
mount -t tmpfs none layers
mkdir layers/upper layers/work
mount -t overlay none -o lowerdir=/,upperdir=layers/upper,workdir=layers/work root
mount -t tmpfs none root/run
mount -t tmpfs none root/dev
mount -t proc none root/proc
cp -a /dev/null root/dev
cp "$1" root/run/quorate.deb
cp "$2" root/run/earlier.rpm
cp "$3" root/run/later.rpm
ln -sf /bin/true root/usr/sbin/update-initramfs

# The configuration in both forms, its backup, and what an interrupted write leaves.
secrets='config config.new cluster.toml cluster.toml~ cluster.toml.new cluster.new draft-a1B2c3.toml'
configure() {
	for file in $secrets; do echo secret >"root/etc/quorate/$file"; done
}
expect_kept() {
	for file in $secrets; do [ -s "root/etc/quorate/$file" ]; done
}
in_root() {
	chroot root "$@" >&2
}

in_root rpm --install --nodeps /run/earlier.rpm
configure
in_root rpm --upgrade --nodeps /run/later.rpm
expect_kept
# These are the options of `quorate cluster upgrade`, and of `dnf reinstall`.
for package in later earlier; do
	in_root rpm -U --replacepkgs --replacefiles --oldpackage --nodeps /run/$package.rpm
	expect_kept
done
in_root rpm --reinstall --nodeps /run/earlier.rpm
expect_kept
in_root rpm --erase quorate
[ ! -e root/etc/quorate ]

# Neither an initramfs that cannot be built, nor a file of the admin, keeps the secret.
in_root rpm --install --nodeps /run/later.rpm
configure
touch root/etc/quorate/notes
ln -sf /bin/false root/usr/sbin/update-initramfs
in_root rpm --erase quorate || true
[ "$(ls root/etc/quorate)" = notes ]
rm -r root/etc/quorate
ln -sf /bin/true root/usr/sbin/update-initramfs

in_root dpkg --install --force-depends --no-triggers /run/quorate.deb
configure
in_root dpkg --install --force-depends --no-triggers /run/quorate.deb
expect_kept
in_root dpkg --purge --no-triggers quorate
[ ! -e root/etc/quorate ]
