#!/usr/bin/env bash
# Saves a backup in /backups, and keeps the newest $KEEP.
set -euo pipefail
umask 077
cd /backups
ZK_AUTH=digest:super:${SUPER_PASSWORD%%[$'\r\n']*} zk backup "$(date -u +%Y-%m-%dT%H-%M-%SZ).zk"
printf '%s\n' ????-??-??T*Z.zk | sort -r | tail -n "+$((KEEP + 1))" | xargs -r rm
