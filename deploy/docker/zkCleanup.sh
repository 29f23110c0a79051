#!/usr/bin/env bash
# Runs zk files purge with the arguments of Apache's zkCleanup.sh: -n COUNT, or only COUNT.
set -euo pipefail

# The user zookeeper can write the configuration and the directories, unless the server is root.
if ((EUID == 0)) && [[ $(stat -c %u "${ZOO_DATA_DIR:-/data}/version-2") != 0 ]]; then
    exec gosu zookeeper "$0" "$@"
fi

command=$(zkServer.sh print-cmd)
print_setting() {
    sed -n "s/^\s*$1\s*[=:]\s*\(.*\S\).*/\1/p" "${command#* start-foreground }" | tail -n 1
}
data_dir=$(print_setting dataDir)
log_dir=$(print_setting dataLogDir)
exec zk files purge "$data_dir" --data-log-dir "${log_dir:-$data_dir}" --keep "${2:-${1:-3}}"
