# The servers that a page of the manual may take for granted; see manual.py.

given_start() { # NAME DATA CLIENT_PORT ADMIN_PORT METRICS_PORT [SETTING ...]
    mkdir -p "$2"
    printf '%s\n' tickTime=2000 "dataDir=$PWD/$2" "clientPort=$3" admin.enableServer=true "admin.serverPort=$4" \
        metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider "metricsProvider.httpPort=$5" \
        '4lw.commands.whitelist=*' preAllocSize=8192 ringkeeper.pin=false "${@:6}" >"$1.cfg"
    ringkeeper serve "$1.cfg" >"$1.log" 2>&1 &
    echo $! >"$1.pid"
}

given_wait() { # NAME CLIENT_PORT
    until [[ $(echo srvr | nc 127.0.0.1 "$2") == *Mode:* ]]; do
        kill -0 "$(cat "$1.pid")" || { cat "$1.log"; return 1; }
        sleep 0.1
    done
}

given_server() {
    given_start zoo data 2181 8080 7000
    given_wait zoo 2181
}

given_ensemble() {
    local n members=()
    for n in 1 2 3; do members+=("server.$n=127.0.0.1:288$n:388$n;218$n"); done
    for n in 1 2 3; do
        mkdir -p $n && echo $n >$n/myid
        given_start $n $n 218$n 808$n 700$n initLimit=10 syncLimit=5 reconfigEnabled=true skipACL=yes "${members[@]}" \
            "$(ringkeeper super-user super.password)"
    done
    for n in 1 2 3; do given_wait $n 218$n; done
}

given_all_killed() { # once the members have the same history
    until [ "$(for n in 1 2 3; do curl -s localhost:808$n/readyz | jq -e .zxid || echo $n; done | sort -u | wc -l)" = 1 ]; do sleep 0.1; done
    kill -9 $(cat 1.pid 2.pid 3.pid)
    wait $(cat 1.pid 2.pid 3.pid) || true
}
