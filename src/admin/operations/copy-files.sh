# shellcheck shell=sh
# Copies the directory $2 to the file system on $1, if that is empty. It runs in
# a mount namespace of its own, so the mount ends with it.
new=/run/quorate/copy
mkdir -p $new
mount "$1" $new
names=$(ls -A $new)
if [ -z "${names#lost+found}" ]; then
	# Half a copy would look like somebody's files to the next run.
	cp -a "$2/." $new || { find $new -mindepth 1 ! -path "$new/lost+found*" -delete; exit 1; }
	sync -f $new
elif ! diff -rq --no-dereference -x lost+found "$2" $new >/dev/null 2>&1; then
	echo "$1 has other files, and quorate never overwrites data." >&2
	echo "To use those files, give --set-aside instead of --copy." >&2
	exit 1
fi
umount $new
