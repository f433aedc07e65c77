#!/usr/bin/env bash
# Real ensembles for longer: every mix of ringkeeper and Apache, an hour of random faults from a new seed.
#
#   tests/soak/ensemble.sh [--seconds N] [--seed N] [--znodes N]
set -euo pipefail
cd "$(dirname "$0")/../.."
cargo build --release --locked --bins --example recorder
export RINGKEEPER_FIGURES=1 RINGKEEPER_BIN=$PWD/target/release/ringkeeper
tests/lib/apache.sh debian venv jars39
for apache in rk a38; do
    "${RINGKEEPER_CACHE:-$HOME/.cache/ringkeeper}/venv/bin/pytest" tests/ensemble/test_callers.py --apache "$apache" || code=$?
done
bash tests/ensemble/run.sh --seconds 3600 --seed random --znodes 1000000 "$@"
exit "${code:-0}"
