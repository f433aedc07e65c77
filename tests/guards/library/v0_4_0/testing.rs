//! Of `ringkeeper::testing`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::testing as _;
use ringkeeper::testing::TestServer as _;
const _: () = { fn f() -> Is<std::io::Result<ringkeeper::testing::TestServer>> { call0(<ringkeeper::testing::TestServer>::start) } };
const _: () = { fn f(a0: &[(&str, &str)]) -> Is<std::io::Result<ringkeeper::testing::TestServer>> { call1(a0, <ringkeeper::testing::TestServer>::with_settings) } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::testing::TestServer) -> Is<String> { call1(a0, <ringkeeper::testing::TestServer>::connect_string) } };
const _: () = { fn f<'this>(a0: &'this mut ringkeeper::testing::TestServer) -> Is<std::io::Result<()>> { call1(a0, <ringkeeper::testing::TestServer>::stop) } };
const _: () = { fn f<'this>(a0: &'this mut ringkeeper::testing::TestServer) -> Is<std::io::Result<()>> { call1(a0, <ringkeeper::testing::TestServer>::restart) } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::testing::TestServer, a1: i64) -> Is<std::io::Result<()>> { call2(a0, a1, <ringkeeper::testing::TestServer>::expire_session) } };
const _: () = { fn f(it: Is<ringkeeper::testing::TestServer>) -> Is<impl ?Sized + Send + Sync + Unpin + std::fmt::Debug + std::ops::Drop> { it } };
