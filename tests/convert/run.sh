#!/usr/bin/env bash
# Import and export against Apache's own server (Debian's package): what it wrote is imported and exported again,
# and it must find on the exported directory exactly what it had.
#
#   RINGKEEPER_BIN=target/release/ringkeeper tests/convert/run.sh
set -euo pipefail
cd "$(dirname "$0")/../.."
tests/lib/apache.sh debian
exec timeout 900 python3 tests/convert/convert.py "${RINGKEEPER_BIN:-$PWD/target/release/ringkeeper}"
