//! Shell scripts that configure LIO, the target of the Linux kernel, through configfs in a toolbox.

/// Without crc32c_generic every login fails: iscsi_target_mod requests it from the crypto layer, and there is no
/// modprobe to load it.
pub const MODULES: &[&str] = &["crc32c_generic", "target_core_iblock", "target_core_file", "iscsi_target_mod", "ext4"];

/// Makes the target, whose portal group is `$group` afterwards. LIO keeps its APTPL files in /etc/target/pr.
pub fn target(iqn: &str) -> String {
    format!(
        r#"
mkdir -p /etc/target/pr
target=/sys/kernel/config/target
echo /etc/target > $target/dbroot
group=$target/iscsi/{iqn}/tpgt_1
mkdir -p $target/iscsi/{iqn}
mkdir -p $group
"#
    )
}

/// Exports the disk with this name, with the keys of its APTPL file, and with an ACL for each initiator in
/// /etc/target/acls. `adjust` runs before the keys are restored, with the disk's directory in `$store`.
pub fn export(name: &str, number: u8, serial: &str, adjust: &str) -> String {
    format!(
        r#"
mkdir -p $target/core/iblock_{number}/{name}
store=$target/core/iblock_{number}/{name}
echo udev_path=$(disk_with {name}) > $store/control
echo 1 > $store/enable
echo {serial} > $store/wwn/vpd_unit_serial
{adjust}
# As rtslib does for targetcli: each registration of the file is one write, its lines joined by commas.
cat /etc/target/pr/aptpl_{serial} 2>/dev/null | while read -r line; do case $line in
    PR_REG_START:*) fields=;;
    PR_REG_END:*) echo -n "${{fields#,}}" > $store/pr/res_aptpl_metadata;;
    *) fields=$fields,$line;;
esac; done
mkdir -p $group/lun/lun_{number}
ln -s $store $group/lun/lun_{number}/store
for initiator in $(sort -u /etc/target/acls 2>/dev/null); do
    mkdir -p $group/acls/$initiator/lun_{number}
    ln -s $group/lun/lun_{number} $group/acls/$initiator/lun_{number}/lun
done
"#
    )
}
