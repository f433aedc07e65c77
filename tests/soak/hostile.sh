#!/usr/bin/env bash
# Attacks thought up from outside, judged with the tight bounds on time; options as tests/hostile/run.py has them.
set -euo pipefail
cd "$(dirname "$0")/../.."
[ -n "${RINGKEEPER_BIN:-}" ] || cargo build --release --locked
RINGKEEPER_FIGURES=1 exec python3 tests/hostile/run.py --attacks further "$@"
