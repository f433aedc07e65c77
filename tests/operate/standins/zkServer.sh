#!/usr/bin/env bash
# Where Apache's tests expect its script: zkServer.sh start|stop|status CONFIG. $ZKROOT/bin/serve is the server.
set -eu
config=$2

case $1 in
start)
    flags="-Dzookeeper.admin.enableServer=false -Dzookeeper.4lw.commands.whitelist=* ${SERVER_JVMFLAGS:-}"
    JAVA_TOOL_OPTIONS=$flags JVMFLAGS="${JVMFLAGS:-} $flags -Dringkeeper.shards=1 -Dringkeeper.pin=false" \
        "$ZKROOT/bin/serve" "$config" </dev/null >>"$config.log" 2>&1 &
    echo $! >"$config.pid"
    ;;
stop)
    [ -e "$config.pid" ] || exit 0
    pid=$(<"$config.pid")
    rm "$config.pid"
    # Fails if the server has ended by itself.
    kill -KILL "$pid"
    while grep -qs '^State:.[^Z]' /proc/"$pid"/task/*/status; do sleep 0.05; done
    ;;
status)
    # Only the C tests ask. They give an ensemble ten tries, too few for Java on a busy machine.
    port=$((4000 + $(basename "$config" .conf)))
    while ((SECONDS < 30)); do
        (exec 3<>"/dev/tcp/127.0.0.1/$port" && echo srvr >&3 && timeout 5 grep Mode: <&3) 2>/dev/null && exit
        sleep 0.2
    done
    exit 1
    ;;
esac
