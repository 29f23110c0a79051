#!/usr/bin/env bash
# Saves a backup in /backups, and keeps the newest $KEEP.
set -euo pipefail
umask 077
cd /backups
zk --auth "digest:super:${SUPER_PASSWORD%$'\n'}" backup "$(date -u +%Y-%m-%dT%H-%M-%SZ).zk"
printf '%s\n' ????-??-??T*Z.zk | sort -r | tail -n "+$((KEEP + 1))" | xargs -r rm
