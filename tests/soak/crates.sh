#!/usr/bin/env bash
# The last commit, installed outside the checkout, serves: by `cargo install --git`, and from the crates that `cargo package` makes.
#   tests/soak/crates.sh [git] [packages]
set -euo pipefail
cd "$(dirname "$0")/../.."
repository=$PWD
work=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill "$server" 2> /dev/null || true; rm -rf "$work"' EXIT
# Both ways share the other packages.
export CARGO_TARGET_DIR=$repository/target/crates

from_git() {
    cargo install --quiet --locked --git "file://$repository" --rev "$(git rev-parse HEAD)" --root "$work/git"
}

from_packages() {
    git clone --quiet . "$work/clone"
    rm -rf "$CARGO_TARGET_DIR/package"
    (cd "$work/clone" && cargo package --quiet --locked --workspace --no-verify)
    rm -rf "$work/clone"
    mkdir "$work/crates"
    for crate in "$CARGO_TARGET_DIR"/package/*.crate; do
        tar -xzf "$crate" -C "$work/crates"
    done
    # They are in no registry, so each is told where the others lie.
    local patches=() folder name
    for folder in "$work"/crates/ringkeeper-[a-z]*; do
        name=$(basename "$folder")
        patches+=(--config "patch.crates-io.${name%-[0-9]*}.path='$folder'")
    done
    (cd "$work"/crates/ringkeeper-[0-9]* && cargo build --quiet --release "${patches[@]}")
    install -D "$CARGO_TARGET_DIR/release/ringkeeper" "$work/packages/bin/ringkeeper"
}

serves() {
    local binary=$work/$1/bin/ringkeeper port
    port=$(python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])')
    printf '%s\n' "dataDir=$work/$1/data" clientPortAddress=127.0.0.1 "clientPort=$port" admin.enableServer=false > "$work/$1/zoo.cfg"
    "$binary" serve "$work/$1/zoo.cfg" 2> "$work/$1/log" &
    server=$!
    for _ in $(seq 100); do
        "$binary" shell --server "127.0.0.1:$port" create /hello world 2> /dev/null && break
        sleep 0.1
    done
    [ "$("$binary" shell --server "127.0.0.1:$port" get /hello)" = world ] || { cat "$work/$1/log" >&2; exit 1; }
    kill "$server"
    wait "$server"
    server=
    echo "$1: $("$binary" --version) serves"
}

[ $# != 0 ] || set -- git packages
for way in "$@"; do
    case $way in
        git) from_git ;;
        packages) from_packages ;;
        *) echo "there is no way $way: write git or packages" >&2; exit 2 ;;
    esac
    serves "$way"
done
