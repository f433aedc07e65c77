#!/usr/bin/env bash
# Every test that starts a server once more, with the engine that tests/run does not choose by itself: epoll.
#
#   tests/soak/engines.sh [STEP ...]   steps of tests/run
set -euo pipefail
cd "$(dirname "$0")/../.."
export JVMFLAGS="${JVMFLAGS:-} -Dringkeeper.engine=epoll"
steps=("$@")
[ ${#steps[@]} -gt 0 ] || { cargo test --locked --no-fail-fast || code=$?; steps=(default system); }
tests/run "${steps[@]}"
exit "${code:-0}"
