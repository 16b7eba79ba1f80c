#!/bin/sh
# An OCF agent that keeps its parameter `password` in /run/vault while it runs.
case $1 in
start) printf '%s\n' "${OCF_RESKEY_password:?}" >/run/vault ;;
stop) rm -f /run/vault ;;
monitor) [ -e /run/vault ] || exit 7 ;;
*) exit 3 ;;
esac
