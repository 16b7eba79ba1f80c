#!/bin/bash
# Puts the agent, its configuration, the programs of its heuristics and its
# kernel modules into the initramfs.

check() {
    # shellcheck disable=SC2154
    [[ -s $dracutsysrootdir/etc/quorate/config ]] || return 1
    [[ ! -e $dracutsysrootdir/etc/quorate/late-start ]] || return 1
    require_binaries /usr/sbin/quorate modprobe
}

depends() {
    return 0
}

installkernel() {
    local module
    hostonly='' instmods sd_mod dlm efi_pstore
    [[ ! -f $dracutsysrootdir/etc/quorate/modules ]] || while read -r module _ || [[ $module ]]; do
        [[ -z $module || $module == '#'* ]] || hostonly='' instmods "$module"
    done < "$dracutsysrootdir/etc/quorate/modules"
    # Without dracut's network modules only what the root needs would be there.
    # shellcheck disable=SC2154
    if [[ ! $hostonly ]]; then
        instmods '=drivers/net/ethernet' virtio_net hv_netvsc xen-netfront vmxnet3
        return 0
    fi
    for module in /sys/class/net/*/device/driver/module; do
        [[ ! -e $module ]] || hostonly='' instmods "$(basename "$(readlink -f "$module")")"
    done
}

install() {
    local file program
    inst_binary /usr/sbin/quorate
    inst_simple /usr/lib/quorate/start
    for file in config modules allowed no-watchdog; do
        [[ ! -f $dracutsysrootdir/etc/quorate/$file ]] || inst_simple /etc/quorate/$file
    done
    for program in "$dracutsysrootdir"/etc/quorate/programs/*; do
        [[ ! -x $program ]] || inst "${program#"$dracutsysrootdir"}"
    done
    # shellcheck disable=SC2154
    inst_hook pre-mount 05 "$moddir/quorate-start.sh"
}
