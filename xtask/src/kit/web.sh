#!/bin/sh
# The init script of the service "web": busybox serves the files in /storage/www.

pages=/storage/www
pid_file=/run/web.pid

make_first_page() {
    mkdir -p "$pages" || return
    # After a power loss the page is complete or missing.
    echo "<h1>It works</h1><p>This page is $pages/index.html, on the GFS2 of all nodes.</p>" >"$pages/.index" &&
        sync "$pages/.index" &&
        mv "$pages/.index" "$pages/index.html"
}

is_running() {
    [ -s "$pid_file" ] && kill -0 "$(cat "$pid_file")" 2>/dev/null
}

case $1 in
start)
    is_running && exit 0
    [ -e "$pages/index.html" ] || make_first_page || exit 1
    setsid httpd -f -p 80 -h "$pages" </dev/null >/dev/null 2>&1 &
    echo $! >"$pid_file"
    ;;
stop)
    # The whole process group, since an idle client would keep a child of httpd alive.
    is_running && kill -KILL "$(cat "$pid_file")" "-$(cat "$pid_file")" 2>/dev/null
    rm -f "$pid_file"
    ;;
status)
    is_running || exit 3
    ;;
*)
    echo "usage: $0 start|stop|status" >&2
    exit 2
    ;;
esac
