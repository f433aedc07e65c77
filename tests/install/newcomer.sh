#!/usr/bin/env bash
# README's first screen on a machine that can be thrown away: its packages, its first command, and its Python lines. Needs root and Rust.
#
#   tests/install/newcomer.sh [git]      with `git`, also for the program that `cargo install --git` makes
set -euo pipefail
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

install_packages() {
    local install=(env DEBIAN_FRONTEND=noninteractive apt-get install -qqy --no-install-recommends "$@")
    "${install[@]}" &> /dev/null || { apt-get update -qq && "${install[@]}" > /dev/null; }
}

serves() {
    bash -c "exec $1" &
    local server=$!
    until (: <> /dev/tcp/127.0.0.1/2181) 2> /dev/null; do
        kill -0 "$server"
        sleep 1
    done
    # Only now, so that the build has had README's packages alone.
    install_packages python3-venv
    python3 -m venv "$work/venv"
    "$work/venv/bin/pip" install -q kazoo
    awk '/^```python/ { on = 1; next } on && /^```/ { exit } on' README.md | "$work/venv/bin/python" | grep -Fx "/workers/w-0000000000 b'ready'"
    kill "$server"
    wait "$server"
    rm -r ringkeeper-data
    echo "served with $(getconf GNU_LIBC_VERSION): $1"
}

[ ! -e ringkeeper-data ] || { echo "newcomer.sh: move ./ringkeeper-data away first" >&2; exit 2; }
read -ra packages < <(grep -om1 'apt-get install [a-z0-9 -]*' README.md | cut -d ' ' -f 3-)
install_packages "${packages[@]}"
serves "$(grep -m1 '^    ' README.md)"
if [ "${1:-}" = git ]; then
    cargo install --quiet --locked --git "file://$PWD" --rev "$(git rev-parse HEAD)" --root "$work" --target-dir target
    serves "$work/bin/ringkeeper serve"
fi
