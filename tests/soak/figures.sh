#!/usr/bin/env bash
# The steps that wait for something, with the tight bounds on time that no gate has. It needs root and a quiet machine.
#
#   tests/soak/figures.sh [STEP ...]   steps of tests/run
set -euo pipefail
cd "$(dirname "$0")/../.."
[ $# -gt 0 ] || { RINGKEEPER_FIGURES=1 cargo test --locked --config tests/runner/optimized.toml -- --test-threads 1; set -- default system; }
RINGKEEPER_FIGURES=1 exec tests/run --jobs 1 "$@"
