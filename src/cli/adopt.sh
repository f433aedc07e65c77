set -eu

refuse() {
    echo "$1" >&2
    exit 1
}

prepare() {
    [ ! -e "$data/ringkeeper" ] || refuse "$data/ringkeeper exists: this host has moved, or ringkeeper has run here before."
    install -d -m 750 -o "$owner" "$conf" "$data" "$journal"
    copy() { [ ! -e "$1" ] || install -m 640 -o "$owner" "$1" "$2"; }
    copy "$apache_data/myid" "$data"
    copy "${apache_cfg%/*}/java.env" "$conf"
    copy "${apache_cfg%/*}/zookeeper-env.sh" "$conf"
    if grep -qsw ZOOCFG "$conf/zookeeper-env.sh"; then printf '\nZOOCFG=zoo.cfg\n' >>"$conf/zookeeper-env.sh"; fi
    copy "$apache_cfg" "$conf/zoo.cfg"
    sed -i -E '/^\s*(dataDir|dataLogDir|dynamicConfigFile)\b/d' "$conf/zoo.cfg"
    printf '\n# Adopted from %s\ndataDir=%s\ndataLogDir=%s\n' "$apache_cfg" "$data" "$journal" >>"$conf/zoo.cfg"
    members=$(sed -n -E 's/^\s*dynamicConfigFile[=: ]+(.*\S)\s*$/\1/p' "$apache_cfg")
    if [ -n "$members" ]; then
        copy "$members" "$conf"
        echo "dynamicConfigFile=$conf/${members##*/}" >>"$conf/zoo.cfg"
    fi
    check
}

# As the server's user, who must be able to read keys and login files.
check() {
    grep -sqxF "# Adopted from $apache_cfg" "$conf/zoo.cfg" || refuse "Run the step prepare first."
    report=$(runuser -u "$owner" -- ringkeeper check-config "$conf/zoo.cfg") || { echo "$report" | grep '^#'; exit 1; }
    echo "A server would start with $conf/zoo.cfg."
}

# A step that is repeated on a host that has moved ends here.
unless_moved() {
    if [ -e "$data/imported" ] && systemctl is-active --quiet ringkeeper; then
        echo "This host has moved."
        exit 0
    fi
}

stop() {
    check
    systemctl disable --now "$apache_unit"
}

start() {
    unless_moved
    [ ! -e "$data/imported" ] || refuse "This host has moved. Start it with: systemctl enable --now ringkeeper"
    check
    ! systemctl is-active --quiet "$apache_unit" || refuse "Apache still runs: run the step stop first."
    ringkeeper import "$apache_data" --apache-log-dir "$apache_log" --data-dir "$data" --data-log-dir "$journal" ${import_option:+"$import_option"}
    epochs "$apache_data/version-2" "$data/ringkeeper"
    touch "$data/imported"
    chown -R "$owner" "$data/ringkeeper"
    systemctl enable --now ringkeeper
}

move() {
    unless_moved
    $can_be_spared || refuse "No voter can be spared: run the steps stop and start."
    ringkeeper ok-to-stop --wait --server "$server"
    stop
    start
    ringkeeper health --wait 600 "$conf/zoo.cfg"
}

# A member in an election does not serve, and its unit may still be starting. But it holds the lock of its data.
is_running() {
    systemctl is-active --quiet ringkeeper || { [ -e "$data/ringkeeper/lock" ] && ! flock -n "$data/ringkeeper/lock" true; }
}

# Both servers' old files are kept, under names with the time in them.
back() {
    ! systemctl is-active --quiet "$apache_unit" || refuse "Apache runs already."
    if [ -d "$data/ringkeeper" ]; then
        [ -e "$data/imported" ] || refuse "$data/ringkeeper is not from this plan: move it away."
        newer=$(find "$apache_data/version-2" "$apache_log/version-2" -type f -newer "$data/imported")
        [ -z "$newer" ] || refuse "Apache has run since the import. To keep its data, move $data/ringkeeper away."
    fi
    if $can_be_spared && is_running; then
        ringkeeper ok-to-stop --wait --server "$server" ||
            refuse "Nothing was changed. To go back regardless of the quorum, first run: systemctl stop ringkeeper"
    fi
    systemctl disable --now ringkeeper
    if [ -d "$data/ringkeeper" ]; then
        now=$(date +%s)
        new=$apache_data/export.$now
        ringkeeper export --data-dir "$data" --data-log-dir "$journal" "$new"
        epochs "$data/ringkeeper" "$new/version-2"
        chown -R --reference="$apache_data/version-2" "$new"
        for old in "$apache_data/version-2" "$apache_log/version-2" "$data/ringkeeper" "$journal/ringkeeper"; do
            [ ! -e "$old" ] || mv "$old" "$old.$now"
        done
        mv "$new/version-2" "$apache_data"
        rm -d "$new" "$data/imported"
    fi
    systemctl enable --now "$apache_unit"
    echo "Apache is starting. Before the next host, wait until it serves: ringkeeper health --wait 600 $apache_cfg"
}

# A member keeps what it has promised in elections.
epochs() {
    [ ! -e "$1/currentEpoch" ] || cp "$1/acceptedEpoch" "$1/currentEpoch" "$2"
    sync -f "$2"
}

case ${1:-} in
prepare | move | stop | start | back) "$1" ;;
*) echo "usage: sh $0 prepare|move|stop|start|back" >&2 && exit 2 ;;
esac
