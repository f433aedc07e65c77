//! Defines a shard's handlers. Each borrows only the fields of [`Shard`] that one kind of work needs.
//!
//! A handler can call only the handlers that its methods here construct. So no handler can re-enter the input loop and
//! start a connection's next request.

use super::clients::Clients;
use super::clients::liveness::Liveness;
use super::committed::Committed;
use super::logins::handshake::HandshakeGate;
use super::reports::counters::Counters;
use super::writes::changes::EventBuffers;
use super::{Settings, Shard};

/// Completes replies (`replies.rs`).
pub(crate) struct ReplyHandler<'a> {
    pub committed: &'a Committed,
    pub clients: &'a mut Clients,
    pub counters: &'a mut Counters,
}

/// Serves the requests that do not need the replica (`serve.rs`), and enforces the client memory limit. `committed` is
/// mutable because reads may fill the cache of child names.
pub(crate) struct ReadHandler<'a> {
    pub settings: &'a Settings,
    pub committed: &'a mut Committed,
    pub clients: &'a mut Clients,
    pub counters: &'a mut Counters,
}

impl ReadHandler<'_> {
    /// Copies the handler for a rare call from an inlined method. Passing `self` would force the handler onto the stack
    /// in the common case too.
    #[inline(always)]
    pub(crate) fn reborrow(&mut self) -> ReadHandler<'_> {
        let ReadHandler { settings, committed, clients, counters } = self;
        ReadHandler { settings, committed, clients, counters }
    }

    #[inline(always)]
    pub(crate) fn replies(&mut self) -> ReplyHandler<'_> {
        let ReadHandler { committed, clients, counters, .. } = self;
        ReplyHandler { committed, clients, counters }
    }

    #[inline(always)]
    pub(crate) fn words(&mut self) -> WordHandler<'_> {
        let ReadHandler { settings, committed, clients, counters, .. } = self;
        WordHandler { settings, committed, clients, counters }
    }
}

/// Answers four-letter words (`words.rs`).
pub(crate) struct WordHandler<'a> {
    pub settings: &'a Settings,
    pub committed: &'a Committed,
    pub clients: &'a mut Clients,
    pub counters: &'a mut Counters,
}

/// Adds identities to a connection (`auth.rs`, `sasl.rs`).
pub(crate) struct LoginHandler<'a> {
    pub settings: &'a Settings,
    pub committed: &'a Committed,
    pub clients: &'a mut Clients,
    pub counters: &'a mut Counters,
}

impl LoginHandler<'_> {
    #[inline(always)]
    pub(crate) fn replies(&mut self) -> ReplyHandler<'_> {
        let LoginHandler { committed, clients, counters, .. } = self;
        ReplyHandler { committed, clients, counters }
    }
}

/// Opens sessions (`handshake.rs`).
pub(crate) struct HandshakeHandler<'a> {
    pub settings: &'a Settings,
    pub committed: &'a Committed,
    pub clients: &'a mut Clients,
    pub counters: &'a mut Counters,
    pub gate: &'a mut HandshakeGate,
    pub liveness: &'a mut Liveness,
}

impl HandshakeHandler<'_> {
    #[inline(always)]
    pub(crate) fn words(&mut self) -> WordHandler<'_> {
        let HandshakeHandler { settings, committed, clients, counters, .. } = self;
        WordHandler { settings, committed, clients, counters }
    }
}

/// Applies committed changes (`changes.rs`).
pub(crate) struct ChangeHandler<'a> {
    pub settings: &'a Settings,
    pub committed: &'a mut Committed,
    pub clients: &'a mut Clients,
    pub counters: &'a mut Counters,
    pub events: &'a mut EventBuffers,
    pub liveness: &'a mut Liveness,
}

impl ChangeHandler<'_> {
    /// As [`ReadHandler::reborrow`].
    #[inline(always)]
    pub(crate) fn reborrow(&mut self) -> ChangeHandler<'_> {
        let ChangeHandler { settings, committed, clients, counters, events, liveness } = self;
        ChangeHandler { settings, committed, clients, counters, events, liveness }
    }

    #[inline(always)]
    pub(crate) fn reads(&mut self) -> ReadHandler<'_> {
        let ChangeHandler { settings, committed, clients, counters, .. } = self;
        ReadHandler { settings, committed, clients, counters }
    }
}

impl Shard {
    #[inline(always)]
    pub(crate) fn replies(&mut self) -> ReplyHandler<'_> {
        let Shard { committed, clients, counters, .. } = self;
        ReplyHandler { committed, clients, counters }
    }

    #[inline(always)]
    pub(crate) fn reads(&mut self) -> ReadHandler<'_> {
        let Shard { settings, committed, clients, counters, .. } = self;
        ReadHandler { settings, committed, clients, counters }
    }

    #[inline(always)]
    pub(crate) fn words(&mut self) -> WordHandler<'_> {
        let Shard { settings, committed, clients, counters, .. } = self;
        WordHandler { settings, committed, clients, counters }
    }

    #[inline(always)]
    pub(crate) fn logins(&mut self) -> LoginHandler<'_> {
        let Shard { settings, committed, clients, counters, .. } = self;
        LoginHandler { settings, committed, clients, counters }
    }

    #[inline(always)]
    pub(crate) fn handshakes(&mut self) -> HandshakeHandler<'_> {
        let Shard { settings, committed, clients, counters, gate, liveness, .. } = self;
        HandshakeHandler { settings, committed, clients, counters, gate, liveness }
    }

    #[inline(always)]
    pub(crate) fn changes(&mut self) -> ChangeHandler<'_> {
        let Shard { settings, committed, clients, counters, events, liveness, .. } = self;
        ChangeHandler { settings, committed, clients, counters, events, liveness }
    }
}
