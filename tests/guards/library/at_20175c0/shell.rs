//! Of `ringkeeper::shell`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::shell as _;
use ringkeeper::shell::ShellArgs as _;
const _: () = { fn f(it: Is<ringkeeper::shell::ShellArgs>) -> Is<impl ?Sized + Send + Sync + Unpin + clap::Args + clap::FromArgMatches + std::fmt::Debug> { it } };
use ringkeeper::shell::run as _;
const _: () = { fn f(a0: ringkeeper::shell::ShellArgs) -> Is<std::process::ExitCode> { call1(a0, ringkeeper::shell::run) } };
use ringkeeper::shell::run_as_script as _;
const _: () = { fn f() -> Is<Option<std::process::ExitCode>> { call0(ringkeeper::shell::run_as_script) } };
