#!/bin/sh
# After an installation or an upgrade. Nothing is started by itself: `systemctl enable --now weir@store weir@jobmanager weir@taskmanager`.
set -e
if command -v systemd-sysusers > /dev/null; then
    systemd-sysusers weir.conf
elif ! id weir > /dev/null 2>&1; then
    useradd --system --home-dir /var/lib/weir --shell /usr/sbin/nologin weir
fi
# Where this cannot be done now, the unit does it.
if install -d -o weir -g weir /var/lib/weir; then runuser -u weir -- weir certificates --keep /var/lib/weir/security > /dev/null || true; fi
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
