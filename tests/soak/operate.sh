#!/usr/bin/env bash
# Changes of members in more mixes of ringkeeper and Apache, and with Apache alone. Apache's own tests of reconfiguration.
set -euo pipefail
cd "$(dirname "$0")/../.."
cargo build --release --locked
RINGKEEPER_FIGURES=1 RINGKEEPER_BIN=$PWD/target/release/ringkeeper exec python3 tests/operate/run.py --long "$@"
