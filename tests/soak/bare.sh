#!/usr/bin/env bash
# README's two commands on a bare machine: a minimal Debian 12 with the Rust toolchain of this one and nothing else.
#
#   tests/soak/bare.sh             starts the server, then runs `cargo test` and tests/run
#   tests/soak/bare.sh STEP...     the same with these steps of tests/run
#
# Before the first command it installs what README says in front of it, word for word; what the second one needs is its own affair. Takes the
# last commit. Small numbers do when only the packages are in question: RINGKEEPER_* variables are handed on, for example
#
#   RINGKEEPER_FAULT_SECONDS=10 tests/soak/bare.sh
#
# Needs root and debootstrap. The root stays in $RINGKEEPER_BARE (default /var/tmp/ringkeeper-bare) to be looked at, until the next run makes
# another one; what is built is kept beside it, in $RINGKEEPER_BARE.target.
set -euo pipefail
cd "$(dirname "$0")/../.."
bare=${RINGKEEPER_BARE:-/var/tmp/ringkeeper-bare}
cargo_home=${CARGO_HOME:-$HOME/.cargo} rustup_home=${RUSTUP_HOME:-$HOME/.rustup}

if [ -z "${inside_bare:-}" ]; then
    for tool in debootstrap git unshare; do
        command -v "$tool" >/dev/null || { echo "bare.sh needs $tool (apt-get install debootstrap git util-linux)" >&2; exit 2; }
    done
    # With mounts of its own, which are gone when this ends, however it ends. Processes are everybody's: tests of ensembles see by these
    # which networks are still in use.
    inside_bare=1 exec unshare --mount "$0" "$@"
fi

exec 9>"$bare.lock"
flock -n 9 || { echo "another bare.sh is at work in $bare" >&2; exit 2; }
rm -rf --one-file-system "$bare"
mkdir -p "$bare" "$bare.target"
debootstrap --variant=minbase bookworm "$bare" >"$bare.log" 2>&1 || { tail -n 20 "$bare.log" >&2; exit 1; }
git clone -q --no-hardlinks . "$bare/ringkeeper"

# How this machine reaches the registries: names, apt's settings, and certificates of its own.
cp /etc/resolv.conf "$bare/etc/"
cp -r /etc/apt/apt.conf.d/. "$bare/etc/apt/apt.conf.d/"
mkdir -p "$bare/usr/local/share/ca-certificates"
cp -r /usr/local/share/ca-certificates/. "$bare/usr/local/share/ca-certificates/"

mount --bind "$bare" "$bare" # `ip netns` wants the root to be a mount.
for shared in /proc /dev /sys "$cargo_home" "$rustup_home"; do
    mkdir -p "$bare$shared"
    mount --rbind "$shared" "$bare$shared"
done
mkdir -p "$bare/ringkeeper/target"
mount --bind "$bare.target" "$bare/ringkeeper/target"

handed_on=$(env | grep ^RINGKEEPER_ | grep -v ^RINGKEEPER_BARE= || true)
within() { # within COMMAND: in the bare root, as somebody who has just logged in
    # shellcheck disable=SC2086  one word for each variable
    chroot "$bare" env -i HOME=/root TERM=dumb CARGO_HOME="$cargo_home" RUSTUP_HOME="$rustup_home" \
        PATH="$cargo_home/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin" $handed_on \
        bash -c "cd /ringkeeper && $1"
}

install=$(grep -om1 'apt-get install [a-z0-9 -]*' README.md)
echo "=== $install"
within "apt-get update -qq && DEBIAN_FRONTEND=noninteractive ${install/install/install -y -qq} >/dev/null"
echo "=== cargo run --release -- serve"
within "cargo build --release && { cargo run --release -- serve & } && server=\$! &&
    for _ in \$(seq 100); do
        sleep 0.1
        exec 3<>/dev/tcp/127.0.0.1/2181 && printf srvr >&3 && grep Mode: <&3 && kill \$server && wait \$server && exit 0
    done 2>/dev/null; echo 'the server did not start' >&2; exit 1"
[ $# -gt 0 ] || { echo "=== cargo test"; within "cargo test"; }
echo "=== tests/run $*"
within "tests/run $*"
echo "bare: all commands passed"
