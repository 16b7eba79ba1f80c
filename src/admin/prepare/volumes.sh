# Follows machine.sh, and prints the facts about volume groups and GFS2.
report() {
	lvm "$@" --foreign --shared --readonly --noheadings --units b --nosuffix --separator ' '
}
groups=$(report vgs -o vg_name,vg_free,vg_lock_type | sed 's/^ */volume-group /')
printf '%s\n' "$groups"
report lvs -o vg_name,lv_name,lv_size,lv_tags | while read -r group volume bytes tags; do
	fact "logical-volume $group $volume $bytes $tags"
	device=/dev/$group/$volume
	[ -b "$device" ] && printf '%s\n' "$groups" | grep -q "^volume-group $group .* dlm" || continue
	dd if="$device" iflag=nocache count=0
	fact "holds $group $volume $(blkid -p -o value -s TYPE "$device") $(blkid -p -o value -s LABEL "$device")"
done
while read -r name at kind _; do
	[ "$kind" = gfs2 ] && device=$(findfs "$name") && [ -b "$device" ] || continue
	fact "gfs2 $at $device $(blkid -p -o value -s LABEL "$device")"
	! grep -qs ^LVM- "/sys/class/block/$(basename "$(readlink -f "$device")")/dm/uuid" ||
		fact "gfs2-volume $at" $(dmsetup info -c --noheadings --separator ' ' -o vg_name,lv_name "$device")
done </run/quorate/fstab
