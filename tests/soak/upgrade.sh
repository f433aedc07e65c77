#!/usr/bin/env bash
# A rolling upgrade of three members on loopback from the last release to this build, and back, under clients that write.
#
#   tests/soak/upgrade.sh [--znodes N] [--seed N]
#
# The release is built from git, unless $RINGKEEPER_OLD_BIN names its binary. $RINGKEEPER_BIN names the new one.
# The same upgrade is tried from releases 0.3 to 0.5, or from $RINGKEEPER_0_3_BIN, $RINGKEEPER_0_4_BIN and $RINGKEEPER_0_5_BIN.
# The way back to disk format 1 is tried with release 0.1, or with $RINGKEEPER_0_1_BIN.
set -euo pipefail
cd "$(dirname "$0")/../.."
RINGKEEPER_OLD_BIN=${RINGKEEPER_OLD_BIN:-$(tests/lib/release.sh 26fce80d)}
third=${RINGKEEPER_0_3_BIN:-$(tests/lib/release.sh 44b2b6b1)}
fourth=${RINGKEEPER_0_4_BIN:-$(tests/lib/release.sh 4bc5d2c0)}
fifth=${RINGKEEPER_0_5_BIN:-$(tests/lib/release.sh b580ffb4)}
first=${RINGKEEPER_0_1_BIN:-$(tests/lib/release.sh 20175c0)}
if [ -z "${RINGKEEPER_BIN:-}" ]; then
    cargo build --release --locked
    RINGKEEPER_BIN=$PWD/target/release/ringkeeper
fi
export RINGKEEPER_OLD_BIN RINGKEEPER_BIN
RINGKEEPER_0_1_BIN=$first tests/run packing
tests/soak/upgrade.py "$third" "$RINGKEEPER_BIN" "$@"
tests/soak/upgrade.py "$fourth" "$RINGKEEPER_BIN" "$@"
tests/soak/upgrade.py "$fifth" "$RINGKEEPER_BIN" "$@"
exec tests/soak/upgrade.py "$RINGKEEPER_OLD_BIN" "$RINGKEEPER_BIN" "$@"
