#!/usr/bin/env bash
# tests/lib/release.sh COMMIT: builds that release from git, and prints the path of its binary.
set -euo pipefail
cd "$(dirname "$0")/../.."
old=$PWD/target/release-$1
mkdir -p "$old"
exec 9> "$old.lock"
flock 9 # Another step may be building the same release.
git archive "$1" | tar -x -C "$old"
cargo build --release --locked --bin ringkeeper --manifest-path "$old/Cargo.toml" --target-dir "$old/target"
echo "$old/target/release/ringkeeper"
