# shellcheck shell=sh
# Copies the directory $2 to the file system on $1, if that is empty. It runs in
# a mount namespace of its own, so the mount ends with it. If $3 is "done", it
# only tests that an earlier run has done that, and with "may" that it could.
new=/run/quorate/copy
mkdir -p $new
mount "$1" $new
# After a crash, half a copy must not look like somebody's files. So the files
# get their places only when all of them are on the disk.
part=$new/.quorate-copy.part whole=$new/.quorate-copy
rm -rf $part
names=$(ls -A $new)
if [ "$3" = "done" ]; then
	[ -z "${names#lost+found}" ] || exec umount $new
	echo "$1 is empty, and $2 has no files to copy." >&2
	exit 1
fi
if [ -z "${names#lost+found}" ]; then
	[ "$3" != may ] || exec umount $new
	cp -aT "$2/." $part || { rm -rf $part; exit 1; }
	sync -f $new
	mv -T $part $whole
fi
if [ -d $whole ]; then
	find $whole -mindepth 1 -maxdepth 1 ! -name lost+found -exec mv -t $new {} +
	# Only the directory's own owner, mode and attributes are left.
	cp -a $whole/. $new
	rm -r $whole
	sync -f $new
fi
if [ -n "${names#lost+found}" ] &&
	! diff -rq --no-dereference -x lost+found "$2" $new >/dev/null 2>&1; then
	echo "$1 has other files, and quorate never overwrites data." >&2
	echo "They may be an older copy. If $2 has the right files, empty $1." >&2
	echo "To use those on $1 instead, give --set-aside in place of --copy." >&2
	exit 1
fi
umount $new
