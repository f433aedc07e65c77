#!/bin/sh
# Compiles the programs of libtest without optimization, which would take far longer than they run. A profile cannot tell
# a crate's tests from the crate. The simulations stay optimized, because their programs have the allocator.
case "${CARGO_CRATE_NAME:-}: $* " in
*simulation:*) exec "$@" ;;
*" --test "*) exec "$@" -C opt-level=0 -C debug-assertions=off ;;
*) exec "$@" ;;
esac
