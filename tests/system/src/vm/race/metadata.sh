# Pacemaker's fencer gives an agent ten seconds for its metadata, and cannot
# unfence without them. Python needs longer in an emulated machine that boots,
# so that answer is stored. All other actions go to the agent itself.
mkdir /usr/lib/race
for agent in fence_scsi fence_sbd; do
	$agent -o metadata >/usr/lib/race/$agent.xml
	mv /usr/sbin/$agent /usr/lib/race
	cat >/usr/sbin/$agent <<'END'
#!/bin/sh
agent=/usr/lib/race/${0##*/}
[ $# = 0 ] || exec "$agent" "$@"
input=$(cat)
case $input in *action=metadata*) exec cat "$agent.xml" ;; esac
exec "$agent" <<INPUT
$input
INPUT
END
	chmod +x /usr/sbin/$agent
done
