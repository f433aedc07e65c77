//! ringkeeper: a coordination service that Apache ZooKeeper's clients cannot tell from the original.
//!
//! This library has a blocking [`client`], and a server for [`testing`]. For an asynchronous client, use the crate
//! `zookeeper-client`. The server's own crates are internal, and change in any release.

/// The error codes of the protocol.
pub mod base {
    pub use ringkeeper_client::ErrorCode;
}

/// A client for any server of the protocol. Each call sends its request at once, and `wait` returns the reply.
///
/// Paging and linearizable reads need a ringkeeper server:
///
/// ```
/// use ringkeeper::client::{Client, Details, NewNode, Options};
///
/// let server = ringkeeper::testing::TestServer::start()?;
/// let client = Client::connect(&Options::new(&server.connect_string())?)?;
/// // From now on, this session's reads see every acknowledged write of any client.
/// client.add_auth("linearizable", b"").wait()?;
/// for path in ["/jobs", "/jobs/c", "/jobs/a", "/jobs/b"] {
///     client.create(NewNode::new(path, b"")).wait()?;
/// }
/// let first = client.children_page("/jobs", "", 2, Details::default()).wait()?;
/// assert!(first.names == ["a", "b"] && first.has_more);
/// assert_eq!(client.children_page("/jobs", "b", 2, Details::default()).wait()?.names, ["c"]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub use ringkeeper_client as client;

/// A real server for your tests.
///
/// ```
/// use ringkeeper::client::{Client, NewNode, Options};
///
/// let mut server = ringkeeper::testing::TestServer::start()?;
/// let options = Options::new(&server.connect_string())?;
/// Client::connect(&options)?.create(NewNode::new("/mode", b"blue")).wait()?;
/// server.restart()?;
/// assert_eq!(Client::connect(&options)?.get("/mode", false).wait()?.bytes(), b"blue");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub mod testing {
    pub use ringkeeper_server::TestServer;
}

#[cfg(doctest)]
#[doc = include_str!("../deploy/manual/testing.md")]
struct Guide;
