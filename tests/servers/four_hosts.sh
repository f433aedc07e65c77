# Sourced by test_secure_hosts.py inside fresh namespaces, which become the operator's host. Adds the hosts zk1 to zk3, each with its own
# network, /etc/ringkeeper and /var/lib/ringkeeper, and stand-ins for ssh, sudo and systemctl.
# shellcheck shell=bash

export HOSTS=$PWD/hosts HOME=$PWD/home
mkdir -p "$HOME" "$HOSTS"/etc/{ringkeeper,bin} "$HOSTS"/lib/ringkeeper
cp -a /etc/{alternatives,ld.so.cache} "$HOSTS/etc"
cp "$BINARY" "$HOSTS/etc/bin/ringkeeper"
printf '%s\n' root:x:0:0::/:/bin/sh ringkeeper:x:2181:2181::/:/bin/false >"$HOSTS/etc/passwd"
printf '%s\n' root:x:0: ringkeeper:x:2181: >"$HOSTS/etc/group"
printf '%s\n' '127.0.0.1 localhost' '10.0.0.1 zk1' '10.0.0.2 zk2' '10.0.0.3 zk3' >"$HOSTS/etc/hosts"
echo 'hosts: files' >"$HOSTS/etc/nsswitch.conf"
mount -n --bind "$HOSTS/etc" /etc
mount -n --bind "$HOSTS/lib" /var/lib
mount -n -t tmpfs tmpfs /run
PATH=/etc/bin:$PATH

ip link add switch type bridge
ip address add 10.0.0.4/24 dev switch
ip link set switch up
for n in 1 2 3; do
    install -d -o ringkeeper "$HOSTS/zk$n"/{etc,data}
    ip netns add zk$n
    ip link add to$n type veth peer name eth0 netns zk$n
    ip link set to$n master switch up
    ip -n zk$n address add 10.0.0.$n/24 dev eth0
    ip -n zk$n link set eth0 up
    ip -n zk$n link set lo up
done

ssh() {
    MEMBER_DIR=$HOSTS/$1 RINGKEEPER_PROFILE='' nsenter --net="/run/netns/$1" unshare --mount bash -ec "
        mount --bind $HOSTS/$1/etc /etc/ringkeeper; mount --bind $HOSTS/$1/data /var/lib/ringkeeper; cd /; ${*:2}"
}

sudo() { "$@"; }

systemctl() {
    if [[ $1 == stop || $1 == restart ]]; then
        kill "$(cat "$MEMBER_DIR/pid")"
        tail --pid "$(cat "$MEMBER_DIR/pid")" -s 0.1 -f /dev/null
    fi
    if [[ $1 != stop ]]; then
        setpriv --reuid ringkeeper --regid ringkeeper --clear-groups ringkeeper serve /etc/ringkeeper/zoo.cfg >>"$MEMBER_DIR/log" 2>&1 &
        echo $! >"$MEMBER_DIR/pid"
    fi
}

export -f sudo systemctl
cd "$HOME" || exit
