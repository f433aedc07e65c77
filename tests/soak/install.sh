#!/usr/bin/env bash
# What the step `install` has no time for: the packages in a fresh root, the image for aarch64. Needs root.
# aarch64 needs Rust's target or $RINGKEEPER_AARCH64_BIN; without them that part counts as skipped.
set -euo pipefail
cd "$(dirname "$0")/../.."
tests/lib/apache.sh installing_soak
[ -n "${RINGKEEPER_BIN:-}" ] || { cargo build --profile lto --locked && export RINGKEEPER_BIN=$PWD/target/lto/ringkeeper; }
arm=aarch64-unknown-linux-gnu
if [ -z "${RINGKEEPER_AARCH64_BIN:-}" ] && [ -d "$(rustc --print target-libdir --target $arm)" ]; then
    deploy/release/build.py --machine aarch64
    export RINGKEEPER_AARCH64_BIN=$PWD/target/$arm/lto/ringkeeper
fi
exec tests/install/run.py packages cross
