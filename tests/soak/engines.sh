#!/usr/bin/env bash
# Every test that starts a server once more, with the engine that tests/run does not choose by itself: epoll. Half an hour.
#
#   tests/soak/engines.sh [STEP ...]   steps of tests/run
set -euo pipefail
cd "$(dirname "$0")/../.."
export JVMFLAGS="${JVMFLAGS:-} -Dringkeeper.engine=epoll"
steps=("$@")
[ ${#steps[@]} -gt 0 ] || steps=(faults crash parity convert console shell operate admin hostile unit ensemble install interop epochs)
exec tests/run "${steps[@]}"
