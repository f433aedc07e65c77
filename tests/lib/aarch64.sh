#!/usr/bin/env bash
# Prints the path of a binary for aarch64: $RINGKEEPER_AARCH64_BIN, or a new build in $RINGKEEPER_AARCH64_PROFILE (default: lto).
set -euo pipefail
[ -z "${RINGKEEPER_AARCH64_BIN:-}" ] || exec realpath -e "$RINGKEEPER_AARCH64_BIN"
cd "$(dirname "$0")/../.."
tests/lib/apache.sh aarch64
target=aarch64-unknown-linux-gnu
profile=${RINGKEEPER_AARCH64_PROFILE:-lto}
flags=()
if [ ! -d "$(rustc --print target-libdir --target $target)" ]; then
    export RUSTC=${RINGKEEPER_CACHE:-$HOME/.cache/ringkeeper}/rust-aarch64/bin/rustc
    export RUSTC_WRAPPER=$PWD/tests/lib/older_rustc.sh
    flags=(--ignore-rust-version)
fi
cargo build --profile "$profile" --locked --bin ringkeeper --target $target --target-dir target "${flags[@]}" \
    --config "target.$target.linker=\"aarch64-linux-gnu-gcc\""
echo "$PWD/target/$target/${profile/#dev/debug}/ringkeeper"
