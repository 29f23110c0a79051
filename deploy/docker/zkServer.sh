#!/usr/bin/env bash
# Runs zk-server with the commands of Apache's zkServer.sh. The command "alive" is the health check
# of the image.
# The options -e and -u stay off, because the files that this script sources do not expect them.

# Prints an argument of the process $1, counted from 1. A process that has ended has none.
print_argument() {
    tr '\0' '\n' 2>/dev/null <"/proc/$1/cmdline" | sed -n "$2p"
}

is_server() {
    [[ $(print_argument "$1" 1) == *zk-server && $(print_argument "$1" 2) == @(start-foreground|dev) ]]
}

find_server() {
    for pid in $(pidof zk-server); do
        is_server "$pid" && echo "$pid" && return
    done
}

# The user zookeeper can write the files that this script reads. So root runs it only for a server
# that is root itself.
may_stay_root() {
    grep -qs '^Uid:.0\b' "/proc/$(find_server)/status" && return
    [[ " $* " == *\ @(start|start-foreground|restart)\ * ]] && ! grep -qs "^Uid:.$(id -u zookeeper)\b" /proc/[0-9]*/status
}

start_server() {
    local log=${ZOO_LOG_DIR:-/logs}/zookeeper-${USER:-}-server-$HOSTNAME.out
    echo -n "Starting zookeeper ... "
    if pid=$(cat "$pid_file" 2>/dev/null) && is_server "$pid"; then
        echo "already running as process $pid."
        exit 1
    fi
    mkdir -p "$(dirname "$log")" "$(dirname "$pid_file")"
    nohup zk-server start-foreground "$file" >"$log" 2>&1 </dev/null &
    pid=$!
    echo -n $pid >"$pid_file"
    sleep 1
    is_server $pid && echo STARTED && return
    echo "FAILED TO START"
    tail -n 5 "$log" >&2
    exit 1
}

stop_server() {
    echo -n "Stopping zookeeper ... "
    if ! pid=$(cat "$pid_file" 2>/dev/null); then
        echo "no zookeeper to stop (could not find file $pid_file)"
        return
    fi
    if is_server "$pid"; then
        kill "$pid" || exit
        while is_server "$pid"; do sleep 0.1; done
    fi
    rm "$pid_file"
    echo STOPPED
}

check_alive() {
    pid=$(find_server)
    [[ $pid ]] || { echo "zk-server does not run" && exit 1; }
    cd "/proc/$pid/cwd" || exit
    # Code 2 means that the file is not valid now, or not without the server's flags.
    zk-server alive "$(print_argument "$pid" 3)" || (($? == 2))
}

if ((EUID == 0)) && ! may_stay_root "$@"; then
    exec gosu zookeeper "$0" "$@"
fi

if [[ $1 == alive ]]; then
    check_alive
    exit
elif [[ $1 == --config ]]; then
    ZOOCFGDIR=${2:?--config needs a directory}
    directory=$ZOOCFGDIR
    shift 2
elif [[ ${ZOOCFGDIR:-/conf} != /conf ]]; then
    directory=$ZOOCFGDIR
else
    ZOOCFGDIR=${ZOO_CONF_DIR:-/conf}
    directory=$ZOOCFGDIR
    # The entry point writes the file there if the root file system is read-only.
    [[ -e $directory/${2:-${ZOOCFG:-zoo.cfg}} ]] || directory=${ZOO_DATA_DIR:-/data}/conf
fi

# These files usually set JVMFLAGS, CLIENT_JVMFLAGS or SERVER_JVMFLAGS, with or without exporting
# them.
for script in "$ZOOCFGDIR"/{zookeeper-env.sh,java.env}; do
    if [[ -f $script ]]; then
        # The shell would skip the first setting of such a file, or all of them.
        if [[ $(od -An -tx1 -N3 "$script") == " "@(ef\ bb\ bf|ff\ fe*|fe\ ff*) ]]; then
            echo "$script begins with a byte order mark: save it as UTF-8 without one" >&2
            exit 2
        fi
        # shellcheck source=/dev/null
        source "$script"
    fi
done
export JVMFLAGS CLIENT_JVMFLAGS
# In a container, loopback is of no use to others: the admin server listens on all interfaces, unless the
# configuration file has another address.
export SERVER_JVMFLAGS="-Dzookeeper.admin.serverAddress=0.0.0.0 ${SERVER_JVMFLAGS:-}"

file=${2:-${ZOOCFG:-zoo.cfg}}
[[ $file == */* ]] || file=$directory/$file
data_dir=$(sed -n 's/^\s*dataDir\s*[=:]\s*\(.*\S\).*/\1/p' "$file" 2>/dev/null | tail -n 1)
pid_file=${ZOOPIDFILE:-${data_dir:-/data}/zookeeper_server.pid}

case $1 in
    start-foreground) exec zk-server start-foreground "$file" ;;
    start) start_server ;;
    stop) stop_server ;;
    restart) stop_server && start_server ;;
    status) zk-server status "$file" || exit 1 ;;
    version) exec zk-server version ;;
    print-cmd) echo "zk-server start-foreground $file" ;;
    *)
        echo "usage: $0 [--config DIR] {start|start-foreground|stop|restart|status|alive|version|print-cmd} [zoo.cfg]" >&2
        exit 1
        ;;
esac
