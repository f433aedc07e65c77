//! The *dummy* is a minimal server. The benchmarks use it to show the cost of network and disk I/O alone.
//!
//! The dummy reads requests from sockets, makes writes durable in batches, and sends constant replies. It has no tree,
//! sessions, watches, validation or recovery. No real server on the same kernel can be much faster, so a server's
//! distance from the dummy shows the cost of its own work. The dummy supports both epoll and io_uring, because either
//! may be faster on a given machine.
//!
//! A batch *departs* when it is submitted to the disk. The *bell* is the eventfd with which the disk thread reports
//! that the batch has landed.
//!
//!     clients   splits requests, and queues replies
//!     commit    group commit
//!     disk      the preallocated log file, and the thread that writes it
//!     ensemble  a member of three dummies that replicate their writes, on epoll only
//!     epoll     an event loop with one receive and one send per client and iteration
//!     uring     an event loop with one system call per iteration
//!
//! `versus` starts it as `versus dummy --engine epoll --port 2181 --file PATH`. For an ensemble, start one with
//! `--role leader` and two with `--role follower`, in any order, and give all three the same `--quorum-port`.

mod clients;
mod commit;
mod disk;
mod ensemble;
mod epoll;
mod uring;

use std::net::TcpListener;
use std::path::PathBuf;

use ringkeeper_bench::answers::Answers;
use socket2::SockRef;

/// The size of the value in each read reply. It matches the load generator's default.
const VALUE_BYTES: usize = 100;

/// The kernel interface for network I/O.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Engine {
    Epoll,
    Uring,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DummyArgs {
    /// Kernel interface for network I/O
    #[arg(long, value_enum)]
    engine: Engine,
    /// Port of 127.0.0.1 to serve
    #[arg(long)]
    port: u16,
    /// File to write to; an existing file is overwritten
    #[arg(long)]
    file: PathBuf,
    /// Serve as one of three members: a leader and two followers
    #[arg(long, value_enum, requires = "quorum_port")]
    role: Option<ensemble::Role>,
    /// Port of 127.0.0.1 on which the leader waits for its followers
    #[arg(long, requires = "role")]
    quorum_port: Option<u16>,
}

/// Serves until it is killed.
pub(crate) fn run(args: &DummyArgs) -> Result<(), String> {
    if args.role.is_some() && args.engine != Engine::Epoll {
        return Err("a dummy with --role has no io_uring engine; use --engine epoll".into());
    }
    // Grow the file descriptor table now. Otherwise its growth would delay the first thousand connections.
    ringkeeper_server::make_room();
    let disk = disk::Disk::start(&args.file).map_err(|e| format!("{}: {e}", args.file.display()))?;
    // Join before listening, so that an open client port means that the member serves.
    let join = |(role, port)| ensemble::join(role, port).map_err(|e| format!("quorum port {port}: {e}"));
    let joined = args.role.zip(args.quorum_port).map(join).transpose()?;
    let listen = || {
        let listener = TcpListener::bind(("127.0.0.1", args.port))?;
        // Accepted sockets inherit this option.
        SockRef::from(&listener).set_tcp_nodelay(true)?;
        Ok(listener)
    };
    let listener = listen().map_err(|e: std::io::Error| format!("port {}: {e}", args.port))?;
    let answers = Answers::new(VALUE_BYTES);
    match (joined, args.engine) {
        (Some(member), _) => member.serve(listener, disk, &answers),
        (None, Engine::Epoll) => epoll::serve(listener, commit::Commit::new(disk), &answers),
        (None, Engine::Uring) => uring::serve(listener, commit::Commit::new(disk), &answers),
    }
    .map_err(|e| format!("dummy on {:?}: {e}", args.engine))
}
