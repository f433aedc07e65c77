//! Programs that follow the manual of the last release still compile and work.
//!
//! `counter.rs`, `lock.rs` and `testing.rs` are that release's examples. Replace them only at a release.

#[expect(dead_code, reason = "its `main` only has to compile")]
mod counter;
#[expect(dead_code, reason = "its `main` only has to compile")]
#[allow(unreachable_pub, reason = "the example is kept as it was released")]
mod lock;
mod testing;

use ringkeeper::base::ErrorCode;
use ringkeeper::client::{Client, Details, NewNode, Options};
use ringkeeper::testing::TestServer;

#[test]
fn the_lock_example_gives_a_later_holder_a_greater_token() {
    let server = TestServer::start().unwrap();
    let options = Options::new(&server.connect_string()).unwrap();
    let first = lock::acquire(&options, "/lock").unwrap().fencing_token;
    assert!(lock::acquire(&options, "/lock").unwrap().fencing_token > first);
}

#[test]
fn the_examples_of_the_library_page_through_children_after_a_restart() {
    let mut server = TestServer::with_settings(&[("tickTime", "500")]).unwrap();
    let options = Options::new(&server.connect_string()).unwrap();
    let writer = Client::connect(&options).unwrap();
    for path in ["/jobs", "/jobs/c", "/jobs/a", "/jobs/b"] {
        writer.create(NewNode::new(path, b"")).wait().unwrap();
    }
    server.stop().unwrap();
    server.restart().unwrap();
    let reader = Client::connect(&options).unwrap();
    reader.add_auth("linearizable", b"").wait().unwrap();
    let first = reader.children_page("/jobs", "", 2, Details::default()).wait().unwrap();
    assert!(first.names == ["a", "b"] && first.has_more);
    assert_eq!(reader.get("/jobs/a", false).wait().unwrap().bytes(), b"");
}

#[test]
fn the_error_codes_are_those_of_the_client() {
    assert_eq!(ErrorCode::NoNode, ringkeeper::client::ErrorCode::NoNode);
}
