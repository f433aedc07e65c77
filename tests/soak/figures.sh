#!/usr/bin/env bash
# The steps that wait for something, with the tight bounds on time that no gate has. It needs root and a quiet machine.
#
#   tests/soak/figures.sh [STEP ...]   steps of tests/run
set -euo pipefail
cd "$(dirname "$0")/../.."
export RINGKEEPER_FIGURES=1
if [ $# -eq 0 ]; then
    cargo test --locked --no-fail-fast --config tests/runner/optimized.toml -- --test-threads=1 || code=$?
    set -- default system
fi
tests/run --jobs 1 "$@"
exit "${code:-0}"
