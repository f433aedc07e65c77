#!/usr/bin/env bash
# A rolling upgrade of three members on loopback from the last release to this build, and back, under clients that write.
#
#   tests/soak/upgrade.sh [--znodes N] [--seed N]
#
# The release is built from git, unless $RINGKEEPER_OLD_BIN names its binary. $RINGKEEPER_BIN names the new one.
set -euo pipefail
cd "$(dirname "$0")/../.."
release=20175c0
if [ -z "${RINGKEEPER_OLD_BIN:-}" ]; then
    old=$PWD/target/release-$release
    mkdir -p "$old"
    git archive "$release" | tar -x -C "$old"
    cargo build --profile checked --locked --bin ringkeeper --manifest-path "$old/Cargo.toml" --target-dir "$old/target"
    RINGKEEPER_OLD_BIN=$old/target/checked/ringkeeper
fi
if [ -z "${RINGKEEPER_BIN:-}" ]; then
    cargo build --release --locked
    RINGKEEPER_BIN=$PWD/target/release/ringkeeper
fi
export RINGKEEPER_OLD_BIN RINGKEEPER_BIN
tests/crash/packing.py
exec tests/soak/upgrade.py "$RINGKEEPER_OLD_BIN" "$RINGKEEPER_BIN" "$@"
