//! Defines a shard's handlers. Each borrows only the fields of [`Shard`] that one kind of work needs.
//!
//! A handler can call only the handlers that its methods here construct. So no handler can re-enter the input loop and
//! start a connection's next request.

use super::changes::EventBuffers;
use super::clients::Clients;
use super::committed::Committed;
use super::counters::Counters;
use super::handshake::HandshakeGate;
use super::liveness::Liveness;
use super::{Settings, Shard};

/// Completes replies (`replies.rs`).
pub(super) struct ReplyHandler<'a> {
    pub committed: &'a Committed,
    pub clients: &'a mut Clients,
    pub counters: &'a mut Counters,
}

/// Serves the requests that do not need the replica (`serve.rs`), and enforces the client memory limit. `committed` is
/// mutable because reads may fill the cache of child names.
pub(super) struct ReadHandler<'a> {
    pub settings: &'a Settings,
    pub committed: &'a mut Committed,
    pub clients: &'a mut Clients,
    pub counters: &'a mut Counters,
}

impl ReadHandler<'_> {
    /// Copies the handler for a rare call from an inlined method. Passing `self` would force the handler onto the stack
    /// in the common case too.
    #[inline(always)]
    pub(super) fn reborrow(&mut self) -> ReadHandler<'_> {
        let ReadHandler { settings, committed, clients, counters } = self;
        ReadHandler { settings, committed, clients, counters }
    }

    #[inline(always)]
    pub(super) fn replies(&mut self) -> ReplyHandler<'_> {
        let ReadHandler { committed, clients, counters, .. } = self;
        ReplyHandler { committed, clients, counters }
    }

    #[inline(always)]
    pub(super) fn words(&mut self) -> WordHandler<'_> {
        let ReadHandler { settings, committed, clients, counters, .. } = self;
        WordHandler { settings, committed, clients, counters }
    }
}

/// Answers four-letter words (`words.rs`).
pub(super) struct WordHandler<'a> {
    pub settings: &'a Settings,
    pub committed: &'a Committed,
    pub clients: &'a mut Clients,
    pub counters: &'a mut Counters,
}

/// Adds identities to a connection (`auth.rs`, `sasl.rs`).
pub(super) struct LoginHandler<'a> {
    pub settings: &'a Settings,
    pub committed: &'a Committed,
    pub clients: &'a mut Clients,
    pub counters: &'a mut Counters,
}

impl LoginHandler<'_> {
    #[inline(always)]
    pub(super) fn replies(&mut self) -> ReplyHandler<'_> {
        let LoginHandler { committed, clients, counters, .. } = self;
        ReplyHandler { committed, clients, counters }
    }
}

/// Opens sessions (`handshake.rs`).
pub(super) struct HandshakeHandler<'a> {
    pub settings: &'a Settings,
    pub committed: &'a Committed,
    pub clients: &'a mut Clients,
    pub counters: &'a mut Counters,
    pub gate: &'a mut HandshakeGate,
    pub liveness: &'a mut Liveness,
}

impl HandshakeHandler<'_> {
    #[inline(always)]
    pub(super) fn words(&mut self) -> WordHandler<'_> {
        let HandshakeHandler { settings, committed, clients, counters, .. } = self;
        WordHandler { settings, committed, clients, counters }
    }
}

/// Applies committed changes (`changes.rs`).
pub(super) struct ChangeHandler<'a> {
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
    pub(super) fn reborrow(&mut self) -> ChangeHandler<'_> {
        let ChangeHandler { settings, committed, clients, counters, events, liveness } = self;
        ChangeHandler { settings, committed, clients, counters, events, liveness }
    }

    #[inline(always)]
    pub(super) fn reads(&mut self) -> ReadHandler<'_> {
        let ChangeHandler { settings, committed, clients, counters, .. } = self;
        ReadHandler { settings, committed, clients, counters }
    }
}

impl Shard {
    #[inline(always)]
    pub(super) fn replies(&mut self) -> ReplyHandler<'_> {
        let Shard { committed, clients, counters, .. } = self;
        ReplyHandler { committed, clients, counters }
    }

    #[inline(always)]
    pub(super) fn reads(&mut self) -> ReadHandler<'_> {
        let Shard { settings, committed, clients, counters, .. } = self;
        ReadHandler { settings, committed, clients, counters }
    }

    #[inline(always)]
    pub(super) fn words(&mut self) -> WordHandler<'_> {
        let Shard { settings, committed, clients, counters, .. } = self;
        WordHandler { settings, committed, clients, counters }
    }

    #[inline(always)]
    pub(super) fn logins(&mut self) -> LoginHandler<'_> {
        let Shard { settings, committed, clients, counters, .. } = self;
        LoginHandler { settings, committed, clients, counters }
    }

    #[inline(always)]
    pub(super) fn handshakes(&mut self) -> HandshakeHandler<'_> {
        let Shard { settings, committed, clients, counters, gate, liveness, .. } = self;
        HandshakeHandler { settings, committed, clients, counters, gate, liveness }
    }

    #[inline(always)]
    pub(super) fn changes(&mut self) -> ChangeHandler<'_> {
        let Shard { settings, committed, clients, counters, events, liveness, .. } = self;
        ChangeHandler { settings, committed, clients, counters, events, liveness }
    }
}
