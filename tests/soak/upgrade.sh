#!/usr/bin/env bash
# A rolling upgrade of three members on loopback from the last release to this build, and back, under clients that write.
#
#   tests/soak/upgrade.sh [--znodes N] [--seed N]
#
# The release is built from git, unless $RINGKEEPER_OLD_BIN names its binary. $RINGKEEPER_BIN names the new one.
set -euo pipefail
cd "$(dirname "$0")/../.."
old=$(python3 tests/install/released.py)
if [ -z "${RINGKEEPER_BIN:-}" ]; then
    cargo build --release --locked
    RINGKEEPER_BIN=$PWD/target/release/ringkeeper
fi
exec tests/soak/upgrade.py "$old" "$RINGKEEPER_BIN" "$@"
