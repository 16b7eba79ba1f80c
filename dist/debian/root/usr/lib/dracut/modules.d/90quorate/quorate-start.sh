#!/bin/sh
# Starts the agent: udev has named the network interfaces, and no root is mounted.
# dracut sources this.

# Without an agent the gate stays closed. That is no reason not to boot.
/usr/lib/quorate/start --initramfs || echo "quorate: no agent yet; the system tries again"
