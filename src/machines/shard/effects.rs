//! The effects that a shard wants from its driver. The driver owns the buffer, and empties it after each turn.

use ringkeeper_auth::sasl::TicketOrder;
use ringkeeper_state::mail::ToReplica;
use ringkeeper_wire::base::ConnId;

/// Close this connection after its output has been sent. The driver may take the whole output now, or send it as usual.
/// It need not call `Shard::on_hangup` afterwards.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Close {
    pub conn: ConnId,
    /// Reset the connection without sending its output: a limit was exceeded, or the client does not read.
    pub abort: bool,
}

#[derive(Default, Debug)]
pub struct Effects {
    /// Connections that have output to send. Each is named once in a turn.
    pub dirty: Vec<ConnId>,
    /// Connections to close, after `dirty` is done. The shard keeps only their output.
    pub close: Vec<Close>,
    /// Connections that may be read again.
    pub resume: Vec<ConnId>,
    pub mail: Vec<ToReplica>,
    /// For whoever judges clients that log in by Kerberos.
    pub logins: Vec<(ConnId, TicketOrder)>,
}
