# Source this inside fresh namespaces, which become the operator's host (10.0.0.4). Adds the hosts zk1 to zk3, each with its own network,
# /etc/ringkeeper and /var/lib/ringkeeper. $BINARY becomes the command `ringkeeper`.
# shellcheck shell=bash

export HOSTS=$PWD/hosts HOME=$PWD/home
mkdir -p "$HOME" "$HOSTS"/etc/{ringkeeper,bin} "$HOSTS"/lib/ringkeeper
for kept in /etc/{alternatives,ld.so.cache,localtime,pam.d,security,java-*}; do
    [[ ! -e $kept ]] || cp -a "$kept" "$HOSTS/etc"
done
cp "$BINARY" "$HOSTS/etc/bin/ringkeeper"
for name in ssh sudo systemctl; do
    install "${BASH_SOURCE[0]%/*}/host_commands.sh" "$HOSTS/etc/bin/$name"
done
printf '%s\n' root:x:0:0::/:/bin/sh ringkeeper:x:2181:2181::/:/bin/false >"$HOSTS/etc/passwd"
printf '%s\n' root:x:0: ringkeeper:x:2181: >"$HOSTS/etc/group"
echo "127.0.0.1 localhost $HOSTNAME" >"$HOSTS/etc/hosts"
echo 'hosts: files' >"$HOSTS/etc/nsswitch.conf"
mount -n --bind "$HOSTS/etc" /etc
mount -n --bind "$HOSTS/lib" /var/lib
mount -n -t tmpfs tmpfs /run
PATH=/etc/bin:$PATH

ip link add switch type bridge
ip address add 10.0.0.4/24 dev switch
ip link set switch up

# add_host NAME ADDRESS
add_host() {
    echo "$2 $1" >>/etc/hosts
    install -d -o ringkeeper "$HOSTS/$1"/{etc,data}
    echo 'exec setpriv --reuid ringkeeper --regid ringkeeper --clear-groups ringkeeper serve /etc/ringkeeper/zoo.cfg' \
        >"$HOSTS/$1/ringkeeper.unit"
    ip netns add "$1"
    ip link add "to-$1" type veth peer name eth0 netns "$1"
    ip link set "to-$1" master switch up
    ip -n "$1" address add "$2/24" dev eth0
    ip -n "$1" link set eth0 up
    ip -n "$1" link set lo up
}

for n in 1 2 3; do add_host zk$n 10.0.0.$n; done
cd "$HOME" || exit
