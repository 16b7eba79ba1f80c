# fsck writes to files, since it must not end with the connection.
blockdev --flushbufs "$device"
: >"$log"
: >"$log.errors"
fsck.gfs2 "$option" "$device" >"$log" 2>"$log.errors" </dev/null &
tail -q -n +1 -f --pid $! "$log" "$log.errors" || true
wait $! && code=0 || code=$?
# The recovery of a journal can leave wrong totals, which only df reads. They are the
# last thing that fsck checks (gfs2/fsck/main.c), so they hide no other error.
is_only_totals() {
	grep -q 'statfs file is wrong' "$log.errors" &&
		! grep -qvE '^$|statfs (file|values)|^(blocks|free|dinodes):' "$log.errors"
}
# 1 stands for repaired errors, and 4 for remaining ones; see fsck.gfs2(8).
case $option:$code in
*:0 | -y:1) exit 0 ;;
-n:4)
	if is_only_totals; then
		echo 'The only error found is in the totals that df shows, as after a crash.'
		exit 0
	fi
	echo "$errors" >&2
	;;
*:4) echo "$errors" >&2 ;;
*) echo "fsck.gfs2 has failed with code $code." >&2 ;;
esac
echo "$cancel" >&2
false
