#!/bin/sh
# Stands in for update-initramfs, which takes a minute under emulation, once that
# has put the agent in. The kernel unpacks an appended archive over the first.
cd / && find etc/quorate | cpio --quiet -o -H newc | gzip >>/initrd.img
sync /initrd.img
