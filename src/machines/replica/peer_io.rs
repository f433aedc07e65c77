//! The interface between the replica and its driver for links to other members: the effects that the replica requests,
//! and the news that it receives.
//!
//! All peer ports share these types. Bytes stay in order within a link, but not across links. The driver only moves
//! bytes, and [`Replica`](super::Replica) interprets them.

use std::fmt;
use std::net::SocketAddr;

use bytes::Bytes;
use ringkeeper_wire::base::{LinkId, PeerAddress};
pub use ringkeeper_zab::Lists;

/// The listeners of a member (`server.N=host:quorumPort:electionPort`, `observerMasterPort`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PeerPort {
    Election,
    Quorum,
    /// The port on which a follower serves observers.
    Observers,
}

impl fmt::Display for PeerPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            PeerPort::Election => "elections",
            PeerPort::Quorum => "followers",
            PeerPort::Observers => "observers",
        })
    }
}

/// The two epochs that a member keeps beside its data (ZK: `acceptedEpoch`, `currentEpoch`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EpochFile {
    /// The last epoch promised to a leader.
    Accepted,
    /// The last epoch with whose leader this member has synchronized.
    Current,
}

/// To be carried out in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerEffect {
    /// Connect to one of `to`: all are tried at once, the first that answers wins. Names are resolved anew each
    /// time. Answered by [`PeerNews::Connected`] or [`PeerNews::Closed`].
    Dial { link: LinkId, to: Vec<PeerAddress>, timeout_ms: u64 },
    /// Queue bytes; one write where possible.
    Send { link: LinkId, bytes: Bytes },
    /// Report [`PeerNews::Drained`] once everything queued so far has been sent.
    TellDrained { link: LinkId },
    /// Send what is queued, then close. No further event of the link follows.
    Close { link: LinkId },
    /// Ask the oracle; answered by [`PeerNews::OracleSays`].
    AskOracle,
    /// Replace the epoch file atomically: write a temporary file, sync it, rename it, and sync the directory. The
    /// result is [`PeerNews::EpochWritten`] or [`DiskNews::Failed`](ringkeeper_state::journal::DiskNews).
    WriteEpoch { file: EpochFile, epoch: i64 },
    /// Store the lists of servers durably, in order with epoch writes, and listen on this server's addresses in them.
    /// The result is [`PeerNews::ListsWritten`]. A failure is reported as for `WriteEpoch`.
    WriteLists(Box<Lists>),
    /// Also accept peer connections from these servers, which are all those of the current lists and the invited
    /// voters.
    Admit { servers: Vec<ringkeeper_zab::Member> },
}

#[derive(Clone, Copy, Debug)]
pub enum PeerNews<'a> {
    /// A peer has connected to one of this server's ports.
    Accepted {
        link: LinkId,
        port: PeerPort,
        from: SocketAddr,
    },
    /// The outbound link is connected.
    Connected {
        link: LinkId,
    },
    Bytes {
        link: LinkId,
        bytes: &'a [u8],
    },
    /// The operating system has taken all that was queued; asked for with [`PeerEffect::TellDrained`].
    Drained {
        link: LinkId,
    },
    /// The peer closed, the connection attempt failed, or more than `limits::PEER_OUTPUT_MAX_BYTES` wait to be sent.
    Closed {
        link: LinkId,
    },
    EpochWritten {
        file: EpochFile,
        epoch: i64,
    },
    ListsWritten,
    /// With two voters, whether the oracle allows this voter to continue alone.
    OracleSays {
        yes: bool,
    },
}
