#!/usr/bin/env bash
# Prepares a server from the variables that the image "zookeeper" documents, and runs the command.
set -euo pipefail -o noglob
shopt -s extglob

servers_example='ZOO_SERVERS="server.1=HOST:2888:3888;2181 server.2=..."'

# Prints what replaces the variable $1 of Bitnami's or Confluent's image. Prints nothing for other variables.
print_replacement() {
    case $1 in
        ZOO_CFG_EXTRA) ;;
        ZOO_SERVER_ID | ZOOKEEPER_SERVER_ID) echo "use ZOO_MY_ID" ;;
        ZOOKEEPER_SERVERS | ZOO_PEER_TYPE) echo "use $servers_example" ;;
        ZOO_PORT_NUMBER | ZOOKEEPER_CLIENT_PORT) echo "the client port is 2181, or follows the semicolon in ZOO_SERVERS" ;;
        ZOOKEEPER_@(TICK_TIME|INIT_LIMIT|SYNC_LIMIT|MAX_CLIENT_CNXNS|4LW_COMMANDS_WHITELIST)) echo "use ZOO_${1#*_}" ;;
        ZOO_AUTOPURGE_INTERVAL | ZOOKEEPER_AUTOPURGE_PURGE_INTERVAL) echo "use ZOO_AUTOPURGE_PURGEINTERVAL" ;;
        ZOO_AUTOPURGE_RETAIN_COUNT | ZOOKEEPER_AUTOPURGE_SNAP_RETAIN_COUNT) echo "use ZOO_AUTOPURGE_SNAPRETAINCOUNT" ;;
        ZOO_ENABLE_ADMIN_SERVER | ZOOKEEPER_ADMIN_ENABLE_SERVER) echo "use ZOO_ADMINSERVER_ENABLED" ;;
        ZOO_LOG_LEVEL | ZOOKEEPER_LOG4J_@(ROOT_LOGLEVEL|LOGGERS)) echo "use RUST_LOG" ;;
        KAFKA_OPTS) echo "use SERVER_JVMFLAGS" ;;
        ALLOW_ANONYMOUS_LOGIN | ALLOW_EMPTY_PASSWORD) echo "remove it: clients need no login by default" ;;
        ZOO_@(HEAP_SIZE|HC_TIMEOUT|FIPS_MODE)) echo "remove it" ;;
        ZOO_ENABLE_?(QUORUM_)AUTH | ZOO_@(CLIENT|SERVER|QUORUM_LEARNER|QUORUM_SERVER)_@(USER|PASSWORD)?(S) | ZOOKEEPER_AUTH_PROVIDER_*)
            echo "name a JAAS file in SERVER_JVMFLAGS, and put the lines for SASL into ZOO_CFG_EXTRA (tls-and-sasl.md)"
            ;;
        ZOO_TLS_* | ZOOKEEPER_@(SSL_*|X509_*|SECURE_CLIENT_PORT|CLIENT_PORT_UNIFICATION))
            echo "put the lines for TLS into ZOO_CFG_EXTRA (tls-and-sasl.md)"
            ;;
        ZOO_@(CFG_*|ADMIN_SERVER_*|MAX_CNXNS|MAX_SESSION_TIMEOUT|PRE_ALLOC_SIZE|SNAPCOUNT) | \
            ZOO_@(RECONFIG_ENABLED|LISTEN_ALLIPS_ENABLED|ENABLE_PROMETHEUS_METRICS|PROMETHEUS_METRICS_PORT_NUMBER) | \
            ZOOKEEPER_@(ADMIN_SERVER_*|ADMIN_IDLE_TIMEOUT|ADMIN_COMMAND_URL|CLIENT_PORT_ADDRESS|*_CNXN_*|GROUPS|WEIGHTS) | \
            ZOOKEEPER_@(GLOBAL_OUTSTANDING_LIMIT|PRE_ALLOC_SIZE|SNAP_COUNT|TRACE_FILE|M??_SESSION_TIMEOUT|CNX_TIMEOUT) | \
            ZOOKEEPER_@(FSYNC_WARNING_THRESHOLDMS|SYNC_ENABLED|ELECTION_ALG|LEADER_SERVES|FORCE_SYNC|SKIP_ACL) | \
            ZOOKEEPER_@(JUTE_MAX_BUFFER|QUORUM_LISTEN_ON_ALL_IPS))
            echo "put its line of zoo.cfg into ZOO_CFG_EXTRA (configuration.md)"
            ;;
        # Bitnami's image reads each variable also from a file.
        @(JVMFLAGS|ZOO_@(SERVERS|DATA_LOG_DIR|TICK_TIME|*_LIMIT|MAX_CLIENT_CNXNS|4LW_*))_FILE) echo "use ${1%_FILE}" ;;
        ZOO_*_FILE | ALLOW_*_FILE) print_replacement "${1%_FILE}" ;;
    esac
}

# Kubernetes sets variables for each Service. A Service zookeeper-client gives ZOOKEEPER_CLIENT_PORT=tcp://...
is_set_by_kubernetes() {
    [[ $1 == *_@(SERVICE_HOST|SERVICE_PORT?(_*)|PORT_+([0-9])_@(TCP|UDP|SCTP)?(_*)) || ${!1} == @(tcp|udp|sctp)://* ]]
}

# Prints one line for each variable of another image. The lines have no values, which may be passwords.
print_foreign_variables() {
    local name replacement server
    for name in "${!ZOO@}" "${!ALLOW_@}" "${!KAFKA_@}" "${!JVMFLAGS_@}"; do
        replacement=$(print_replacement "$name")
        if [[ $replacement && ${!name} ]] && ! is_set_by_kubernetes "$name"; then
            echo "  $name: $replacement"
        fi
    done
    for server in ${ZOO_SERVERS:-}; do
        if [[ $server != *=* ]]; then
            echo "  ZOO_SERVERS has Bitnami's format: use $servers_example"
            return
        fi
    done
}

# A server that ignored these variables would run alone and without logins. The check comes before
# the first write, because a wrong myid would stay in the volume. A client needs none of them.
if [[ ${1:-} != @(zk|zkCli.sh) ]]; then
    foreign_variables=$(print_foreign_variables)
    if [[ $foreign_variables ]]; then
        echo "this image does not read the variables of Bitnami's and Confluent's images:"
        echo "$foreign_variables"
        echo "Also mount the data at $ZOO_DATA_DIR, and the transaction log at $ZOO_DATA_LOG_DIR. See docs/operators/containers.md."
        exit 2
    fi >&2
fi

# A server would begin an empty tree beside the data of Bitnami's or Confluent's image.
# With another command or a zoo.cfg, the user has chosen the directories.
if [[ $* == "zkServer.sh start-foreground" && ! -e $ZOO_DATA_DIR/version-2 &&
    ! -e $ZOO_CONF_DIR/zoo.cfg && ! -e ${ZOOCFGDIR:-/conf}/zoo.cfg ]]; then
    for directory in "$ZOO_DATA_DIR/data" /bitnami/zookeeper/data /var/lib/zookeeper/data; do
        if [[ -e $directory/version-2 ]]; then
            echo "$directory has data, and $ZOO_DATA_DIR has none: set ZOO_DATA_DIR=$directory," \
                "and ZOO_DATA_LOG_DIR to the directory whose version-2 has the files log.*" >&2
            exit 2
        fi
    done
fi

# As root, this script only hands the volumes to the user zookeeper. Other users may rely on their group.
if [[ ${1:-} == zkServer.sh && $(id -u) == 0 ]]; then
    for directory in "$ZOO_DATA_DIR" "$ZOO_DATA_LOG_DIR" "$ZOO_LOG_DIR"; do
        if [[ -w $directory ]]; then
            find "$directory" ! -user zookeeper -exec chown -h zookeeper {} +
        fi
    done
    exec gosu zookeeper "$0" "$@"
fi

print_config() {
    echo "dataDir=$ZOO_DATA_DIR"
    echo "dataLogDir=$ZOO_DATA_LOG_DIR"
    echo "tickTime=${ZOO_TICK_TIME:-2000}"
    echo "initLimit=${ZOO_INIT_LIMIT:-10}"
    echo "syncLimit=${ZOO_SYNC_LIMIT:-5}"
    echo "maxClientCnxns=${ZOO_MAX_CLIENT_CNXNS:-60}"
    echo "standaloneEnabled=${ZOO_STANDALONE_ENABLED:-true}"
    print_if_set autopurge.snapRetainCount "${ZOO_AUTOPURGE_SNAPRETAINCOUNT:-}"
    print_if_set autopurge.purgeInterval "${ZOO_AUTOPURGE_PURGEINTERVAL:-}"
    print_if_set admin.enableServer "${ZOO_ADMINSERVER_ENABLED:-}"
    print_if_set 4lw.commands.whitelist "${ZOO_4LW_COMMANDS_WHITELIST:-$(print_default_whitelist)}"
    # Blanks separate the lines in both variables.
    # shellcheck disable=SC2046,SC2086
    printf '%s\n' ${ZOO_SERVERS:-server.1=localhost:2888:3888;2181} $(print_extra_settings)
}

# A comment lasts until the end of its line.
print_extra_settings() {
    sed -E 's/(^|[[:space:]])#.*//' <<<"${ZOO_CFG_EXTRA:-}"
}

# The messages have no values, which may be passwords.
check_extra_settings() {
    local word number=0
    # YAML can fold several lines into one, so it is unclear where such a comment ends.
    if grep -Eq '(^|[[:space:]])#.*=.*[[:space:]][^[:space:]=]+=' <<<"${ZOO_CFG_EXTRA:-}"; then
        echo "ZOO_CFG_EXTRA has several settings in one comment: remove the comment" >&2
        exit 2
    fi
    for word in $(print_extra_settings); do
        number=$((number + 1))
        if [[ $word != [[:alnum:]]*[=:]* ]]; then
            echo "word $number of ZOO_CFG_EXTRA is not key=value: blanks separate the settings, so write each without blanks and quotes" >&2
            exit 2
        fi
    done
}

# zk doctor, zk top and the web console use these words. A line in zoo.cfg would replace the user's flag.
print_default_whitelist() {
    local flags
    flags=$(env && cat "$ZOO_CONF_DIR"/{zookeeper-env.sh,java.env} 2>/dev/null) || true
    [[ $flags == *4lw.commands.whitelist* ]] || echo srvr,ruok,mntr,conf,hash,load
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
    if [[ -e $file && ! -r $file ]]; then
        echo "cannot read the membership in $file: give the file to the user $(id -u)" >&2
        exit 2
    fi
    # A reconfig keeps a copy, with the mode that the file had then.
    if [[ -O $file.bak ]]; then
        chmod 600 "$file.bak"
    fi
    rm -f "$file.new"
    create_private_file "$file.new"
    if membership=$(grep -s "^dynamicConfigFile=$file.dynamic" "$file"); then
        print_config | grep -Ev '^(server\.|group|weight|peerType|dynamicConfigFile)'
        echo "$membership"
    else
        print_config
    fi >"$file.new"
    sync "$file.new"
    mv "$file.new" "$file"
}

# ZOO_CFG_EXTRA may have passwords. The server must also read a file that root has written.
create_private_file() {
    (umask 077 && : >"$1")
    if ((EUID == 0)) && id zookeeper &>/dev/null; then
        chgrp "$(id -g zookeeper)" "$1"
        chmod 640 "$1"
    fi
}

write_config() {
    create_private_file "$ZOO_CONF_DIR/zoo.cfg"
    print_config >"$ZOO_CONF_DIR/zoo.cfg"
}

write_myid() {
    echo "${ZOO_MY_ID:-1}" >"$ZOO_DATA_DIR/myid"
}

# Runs the function $2, which writes into the directory $1. If the user zookeeper can put links there,
# root must not follow them.
write_in() {
    if ((EUID == 0)) && gosu zookeeper test -w "$1" 2>/dev/null; then
        gosu zookeeper bash -euf -o pipefail -O extglob -c "$(declare -f); $2"
    else
        "$2"
    fi
}

if [[ ${1:-} != @(zk|zkCli.sh) && ! -e $ZOO_CONF_DIR/zoo.cfg ]]; then
    check_extra_settings
fi
# A container that runs another process, such as zk, may have no writable directory.
if [[ ! -e $ZOO_CONF_DIR/zoo.cfg && -w $ZOO_CONF_DIR ]]; then
    write_in "$ZOO_CONF_DIR" write_config
elif [[ ! -e $ZOO_CONF_DIR/zoo.cfg && -w $ZOO_DATA_DIR ]]; then
    write_in "$ZOO_DATA_DIR" write_config_to_volume
fi
if [[ ! -e $ZOO_DATA_DIR/myid && -w $ZOO_DATA_DIR ]]; then
    write_in "$ZOO_DATA_DIR" write_myid
fi
exec "$@"
