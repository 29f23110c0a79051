#!/usr/bin/env bash
# Prepares a server from the variables that the image "zookeeper" documents, and runs the command.
set -euo pipefail -o noglob

# As root, this script only hands the volumes to the user zookeeper.
if [[ ${1:-} == zkServer.sh && $(id -u) == 0 ]]; then
    for folder in "$ZOO_DATA_DIR" "$ZOO_DATA_LOG_DIR" "$ZOO_LOG_DIR"; do
        if [[ -w $folder ]]; then
            find "$folder" ! -user zookeeper -exec chown -h zookeeper:zookeeper {} +
        fi
    done
    exec gosu zookeeper "$0" "$@"
fi

print_config() {
    echo "dataDir=$ZOO_DATA_DIR"
    echo "dataLogDir=$ZOO_DATA_LOG_DIR"
    echo "tickTime=${ZOO_TICK_TIME:-2000}"
    echo "initLimit=${ZOO_INIT_LIMIT:-5}"
    echo "syncLimit=${ZOO_SYNC_LIMIT:-2}"
    echo "maxClientCnxns=${ZOO_MAX_CLIENT_CNXNS:-60}"
    echo "standaloneEnabled=${ZOO_STANDALONE_ENABLED:-true}"
    print_if_set autopurge.snapRetainCount "${ZOO_AUTOPURGE_SNAPRETAINCOUNT:-}"
    print_if_set autopurge.purgeInterval "${ZOO_AUTOPURGE_PURGEINTERVAL:-}"
    print_if_set admin.enableServer "${ZOO_ADMINSERVER_ENABLED:-}"
    print_if_set 4lw.commands.whitelist "${ZOO_4LW_COMMANDS_WHITELIST:-}"
    # Blanks separate the lines in both variables.
    # shellcheck disable=SC2086
    printf '%s\n' ${ZOO_SERVERS:-server.1=localhost:2888:3888;2181} ${ZOO_CFG_EXTRA:-}
}

print_if_set() {
    if [[ -n $2 ]]; then
        echo "$1=$2"
    fi
}

# The volume may have a file from an earlier start. The variables replace its settings, but the
# membership that reconfig wrote stays: with outdated members, a server could form a second quorum.
write_config_to_volume() {
    local file=$ZOO_DATA_DIR/conf/zoo.cfg membership
    mkdir -p "$ZOO_DATA_DIR/conf"
    if membership=$(grep -s "^dynamicConfigFile=$file.dynamic" "$file"); then
        print_config | grep -Ev '^(server\.|group|weight|peerType|dynamicConfigFile)'
        echo "$membership"
    else
        print_config
    fi >"$file.new"
    sync "$file.new"
    mv "$file.new" "$file"
}

write_config() {
    print_config >"$ZOO_CONF_DIR/zoo.cfg"
}

write_myid() {
    echo "${ZOO_MY_ID:-1}" >"$ZOO_DATA_DIR/myid"
}

# Runs the function $2, which writes into the folder $1. If the user zookeeper can put links there,
# root must not follow them.
write_in() {
    if ((EUID == 0)) && gosu zookeeper test -w "$1" 2>/dev/null; then
        gosu zookeeper bash -euf -o pipefail -c "$(declare -f); $2"
    else
        "$2"
    fi
}

# A container that runs another program, such as zk, may have no writable folder.
if [[ ! -e $ZOO_CONF_DIR/zoo.cfg && -w $ZOO_CONF_DIR ]]; then
    write_in "$ZOO_CONF_DIR" write_config
elif [[ ! -e $ZOO_CONF_DIR/zoo.cfg && -w $ZOO_DATA_DIR ]]; then
    write_in "$ZOO_DATA_DIR" write_config_to_volume
fi
if [[ ! -e $ZOO_DATA_DIR/myid && -w $ZOO_DATA_DIR ]]; then
    write_in "$ZOO_DATA_DIR" write_myid
fi
exec "$@"
