#!/bin/sh
# For aarch64.sh: lets Rust 1.94 compile the packages that use what became stable in 1.95.
case ${CARGO_PKG_NAME:-} in
    ringkeeper* | rustyline) RUSTC_BOOTSTRAP=1 exec "$@" '-Zcrate-attr=feature(cfg_select, cold_path, if_let_guard)' ;;
    *) exec "$@" ;;
esac
