#!/usr/bin/env bash
# What the step `install` has no time for: the packages in a fresh root, the image for aarch64. Needs root.
# aarch64 needs Rust's target, micromamba or $RINGKEEPER_AARCH64_BIN; without them that part counts as skipped.
set -euo pipefail
cd "$(dirname "$0")/../.."
tests/lib/apache.sh installing_soak
[ -n "${RINGKEEPER_BIN:-}" ] || { cargo build --profile lto --locked && export RINGKEEPER_BIN=$PWD/target/lto/ringkeeper; }
exec tests/install/run.py packages cross
