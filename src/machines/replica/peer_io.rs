//! The replica's effects on its connections to other members, and its news of them.
//!
//! All ports share these types. Bytes of a link keep their order; nothing is promised across links. The driver
//! knows no protocol: what a byte means is decided by the machines behind [`Replica`](super::Replica).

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
    /// Observers learn from a voter here while it follows.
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
    /// The last epoch whose lineage this member has.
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
    /// Tell once when everything queued so far has left, with [`PeerNews::Drained`].
    TellDrained { link: LinkId },
    /// Send what is queued, then close. No news of the link follows.
    Close { link: LinkId },
    /// Ask the oracle; answered by [`PeerNews::OracleSays`].
    AskOracle,
    /// Make the number durable under its file's name (written aside, synced, renamed, directory synced). Answered
    /// by [`PeerNews::EpochWritten`]; a failure is [`DiskNews::Failed`](ringkeeper_state::journal::DiskNews).
    WriteEpoch { file: EpochFile, epoch: i64 },
    /// Make the lists durable, in order with the epochs, and listen where the own line says. Answered by
    /// [`PeerNews::ListsWritten`]; a failure is that of an epoch.
    WriteLists(Box<Lists>),
    /// Members may call from these hosts, too.
    Admit { hosts: Vec<String> },
}

#[derive(Clone, Copy, Debug)]
pub enum PeerNews<'a> {
    /// Somebody connected to our port.
    Accepted {
        link: LinkId,
        port: PeerPort,
        from: SocketAddr,
    },
    /// The dialled link is connected.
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
    /// The peer closed, the dial failed, or more than `limits::PEER_OUTPUT_MAX_BYTES` wait to be sent.
    Closed {
        link: LinkId,
    },
    EpochWritten {
        file: EpochFile,
        epoch: i64,
    },
    ListsWritten,
    /// Whether this one of two voters may go on without the other.
    OracleSays {
        yes: bool,
    },
}
