#!/bin/sh
# Runs after an installation or an upgrade. It starts no server; to start them, run `systemctl enable --now weir@store
# weir@jobmanager weir@taskmanager`.
set -e
if command -v systemd-sysusers > /dev/null; then
    systemd-sysusers weir.conf
elif ! id weir > /dev/null 2>&1; then
    useradd --system --home-dir /var/lib/weir --shell /usr/sbin/nologin weir
fi
# If this step fails, the systemd unit repeats it when a server starts.
if install -d -o weir -g weir /var/lib/weir; then runuser -u weir -- weir certificates --keep /var/lib/weir/security > /dev/null || true; fi
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
