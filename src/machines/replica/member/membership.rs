//! The list of servers: where a member keeps it, how it learns of the next one, and when that becomes active.
//!
//! ```text
//!   reconfig --PROPOSAL--> logged  --+-- COMMIT, or the next epoch begins --> active: zoo.cfg.dynamic.<version>
//!           NEWLEADER----> offered --+                                          ^
//!                                            a vote carries a newer list -------+
//! ```
//!
//! A *logged* list is a transaction on `/zookeeper/config`. So it is on disk exactly when its history is, and goes when that
//! history is cut. An *offered* list stands in no transaction: the first leader gives the operator's list its first version this
//! way, and a leader of the reference may bring a proposal that never reached its log. It is kept in `zoo.cfg.dynamic.next`.
//!
//! The journal waits while these files are written. Otherwise a start could find the list after the next one, and skip a quorum.
//!
//! A list of version 0 was written by the operator. If it has no server in common with the data's, the data is a copy from another
//! ensemble, and that list means nothing. Otherwise zoo.cfg may come from an old template, and the data's list counts as logged.
//!
//! Source: ZK: QuorumPeer.processReconfig, ZKDatabase.initConfigInZKDatabase (spec: quorum 14; parity ZN-33).

use std::sync::Arc;

use ringkeeper_state::mail::{Changes, Entry, Submit};
use ringkeeper_state::prep::Judge;
use ringkeeper_wire::base::{ErrorCode, ServerId, SessionId, Xid, Zxid, path};
use ringkeeper_wire::codec::request::ReconfigRequest;
use ringkeeper_wire::codec::txn::{Txn, TxnHeader};
use ringkeeper_zab::{View, Views};

use super::{Member, Role, Turn};
use crate::replica::core::Core;
use crate::replica::{Lists, PeerEffect};

impl Member {
    pub fn views(&self) -> Views {
        let next = self.voting.logged.iter().chain(self.offered()).max_by_key(|view| view.version);
        Views { active: self.settings.view.clone(), next: next.cloned() }
    }

    fn offered(&self) -> Option<&Arc<View>> {
        self.settings.reconfig.as_ref()?.offered.as_ref()
    }

    /// Orders a client's `reconfig`. The order of the checks is the reference's (parity OPE-18).
    ///
    /// Returns the list that it asks for, and leaves the request unanswered, if nothing is missing but a quorum of that list.
    pub fn try_reconfig(
        &mut self,
        submit: &Submit,
        request: &ReconfigRequest<'_>,
        turn: &mut Turn<'_>,
    ) -> Option<View> {
        let next = self.next_view(submit, request, turn);
        let core = &mut turn.core;
        let next = next.map_err(|code| core.refuse(submit, code, turn.now)).ok()?;
        let judge = Judge { tree: &core.tree, rules: &core.settings.rules, ids: &submit.ids, ephemerals: Ok(()) };
        let txn = match (judge.reconfig(next.to_text()), self.role.leader().has_quorum_in(&next)) {
            (Ok(_), false) => return Some(next),
            (Err(_), false) => Err(ErrorCode::NewConfigNoQuorum),
            (txn, true) => txn.and_then(|txn| core.admit(txn.clone()).map(|_| txn).ok_or(ErrorCode::MarshallingError)),
        };
        match txn {
            Ok(txn) => {
                core.propose_one(submit, txn, turn.now);
                self.on_view_logged(turn);
                self.role.leader().propose_view(Arc::new(next));
            }
            Err(code) => core.refuse(submit, code, turn.now),
        }
        None
    }

    /// The list that the request asks for.
    pub fn next_view(
        &self,
        submit: &Submit,
        request: &ReconfigRequest<'_>,
        turn: &mut Turn<'_>,
    ) -> Result<View, ErrorCode> {
        let voters_min = self.settings.reconfig.as_ref().ok_or(ErrorCode::ReconfigDisabled)?.voters_min;
        let (core, active) = (&mut turn.core, &self.settings.view);
        if self.views().next.is_some() {
            return Err(ErrorCode::ReconfigInProgress);
        }
        if request.version != -1 && request.version != active.version {
            return Err(ErrorCode::BadVersion);
        }
        let next = self.voting.election.named_view().changed_by(request).and_then(|next| {
            if next.voters().count() < voters_min {
                return Err("too few participants are left; one is enough with standaloneEnabled=false".to_owned());
            }
            if !self.settings.multi_address && next.members.values().any(|member| member.addresses.len() > 1) {
                return Err("several addresses for one server need multiAddress.enabled=true".to_owned());
            }
            if core.last_proposed.0 < active.version {
                return Err(
                    "the list of servers is newer than the data; write it as server.N lines into every zoo.cfg"
                        .to_owned(),
                );
            }
            Ok(View { version: core.last_proposed.next().0, ..next })
        });
        next.map_err(|why| {
            if let Some(left_out) = core.watch.session_lines.allow(turn.now.mono) {
                tracing::info!(session = %submit.session, why = format!("{why:.200}"), left_out, "a reconfig is refused");
            }
            ErrorCode::BadArguments
        })
    }

    /// A `reconfig` was applied to the tree. There is one at a time, so the one before it in this history is committed.
    pub fn on_view_logged(&mut self, turn: &mut Turn<'_>) {
        let Some(next) = self.logged_view(turn.core) else { return };
        if let Some(before) = self.voting.logged.take_if(|before| before.version < next.version) {
            self.activate(before, turn);
        }
        tracing::info!(servers = next.to_text(), "a new list of servers is proposed");
        self.voting.logged = Some(next);
        self.spread_views(turn);
    }

    /// The tree was read from disk, or has come from a leader. To be called before shards copy it.
    pub fn read_view(&mut self, turn: &mut Turn<'_>) {
        self.voting.logged = self.logged_view(turn.core);
        if let Some(next) = &self.voting.logged {
            tracing::info!(
                servers = next.to_text(),
                "the data has a newer list of servers: a leader needs a quorum of it, too"
            );
        }
        self.spread_views(turn);
        self.show_view(turn);
    }

    /// The list in the tree, if it counts and is newer than the active one.
    fn logged_view(&self, core: &Core) -> Option<Arc<View>> {
        let (view, counts) = self.newer_view_in_tree(core)?;
        counts.then(|| Arc::new(view.with_hosts_of(&self.settings.view)))
    }

    /// At the start, before the active list takes the place of that in the tree.
    pub fn note_disowned_list(&mut self, core: &Core) {
        self.voting.disowned =
            self.newer_view_in_tree(core).and_then(|(view, counts)| (!counts).then_some(view.version));
    }

    pub fn disowned_list(&self) -> Option<i64> {
        self.voting.disowned
    }

    /// With whether it counts: it does not under a list that was written by hand, and names other servers only.
    fn newer_view_in_tree(&self, core: &Core) -> Option<(View, bool)> {
        let active = self.settings.reconfig.as_ref().map(|_| &self.settings.view)?;
        let view = view_in_tree(core).filter(|view| view.version > active.version)?;
        let is_shared = |(id, old): (_, &ringkeeper_zab::Member)| {
            view.members.get(id).is_some_and(|it| it.addresses == old.addresses)
        };
        let counts = active.version > 0 || self.offered().is_some() || active.members.iter().any(is_shared);
        Some((view, counts))
    }

    /// This server is about to lead `epoch`. The operator's list gets its first version, so that servers which come later with a
    /// list of their own take this one (ZOOKEEPER-1783). Returns whether it has got one now.
    pub fn number_view(&mut self, epoch: i64, turn: &mut Turn<'_>) -> bool {
        let named = self.voting.election.named_view();
        let is_due =
            self.settings.reconfig.is_some() && self.views().newest().version == 0 && named.nameless().is_none();
        if is_due {
            let first = Arc::new(View { version: Zxid::begin_of(epoch).0, ..named });
            self.role.leader().propose_view(first.clone());
            self.offer(first, turn);
        }
        is_due
    }

    /// The newest list of this epoch's leader.
    pub fn offer(&mut self, view: Arc<View>, turn: &mut Turn<'_>) {
        let Some(reconfig) = &mut self.settings.reconfig else { return };
        self.voting.logged.take_if(|logged| logged.version > view.version);
        let known = self.voting.logged.as_ref().unwrap_or(&self.settings.view).version;
        let offered = Some(Arc::new(view.with_hosts_of(&self.settings.view))).filter(|view| view.version > known);
        if reconfig.offered != offered {
            reconfig.offered = offered;
            self.write_lists(turn);
        }
        self.spread_views(turn);
    }

    /// Activates the lists up to `committed`. `designated`: who leads then, if the leader has said so.
    pub fn activate_through(&mut self, committed: Zxid, designated: Option<ServerId>, turn: &mut Turn<'_>) {
        let due = self.voting.logged.iter().chain(self.offered()).filter(|view| view.version <= committed.0);
        let Some(view) = due.max_by_key(|view| view.version).cloned() else { return };
        self.activate(view, turn);
        if designated.is_some_and(|leader| leader != self.voting.election.vote().leader) {
            self.voting.appointed = designated;
        }
    }

    /// This list is committed.
    pub fn activate(&mut self, view: Arc<View>, turn: &mut Turn<'_>) {
        let settings = &mut self.settings;
        let view = Arc::new(view.with_hosts_of(&settings.view));
        let reconfig = settings.reconfig.as_mut().expect("other lists are heard of only where the list may change");
        tracing::info!(servers = view.to_text(), "a new list of servers is active");
        match view.members.get(&settings.me) {
            Some(own) => reconfig.own = own.clone(),
            None => {
                tracing::info!("this server is not in the list: it follows without a vote until it is added or stopped")
            }
        }
        reconfig.offered.take_if(|offered| offered.version <= view.version);
        self.voting.logged.take_if(|logged| logged.version <= view.version);
        let observer = view.is_observer(settings.me);
        if let Role::Following(following) = &mut self.role {
            following.master.iter_mut().for_each(|master| master.set_view(view.clone()));
            if observer != settings.observer {
                // A link is a follower's or an observer's from its first packet on.
                self.voting.appointed = Some(self.voting.election.vote().leader);
            }
        }
        (settings.view, settings.observer) = (view, observer);
        self.masters.regroup(settings, &mut self.rng);
        self.write_lists(turn);
        self.spread_views(turn);
    }

    fn write_lists(&mut self, turn: &mut Turn<'_>) {
        let views = Views { active: self.settings.view.clone(), next: self.offered().cloned() };
        turn.core.files_first += 1;
        turn.out.peer.push(PeerEffect::WriteLists(Box::new(Lists { views, own: self.settings.own().clone() })));
    }

    /// Tells the election and the driver who the members are.
    pub fn spread_views(&mut self, turn: &mut Turn<'_>) {
        if self.settings.reconfig.is_none() {
            return;
        }
        let views = self.views();
        self.voting.election.set_views(&views);
        let (mut reached, guests) = (View::clone(self.voting.election.candidates()), &self.voting.admission.guests);
        for guest in guests {
            reached
                .members
                .entry(guest.id)
                .or_insert_with(|| ringkeeper_zab::Member { observer: true, ..guest.clone() });
        }
        self.voting.mesh.set_view(&reached, self.settings.own());
        let all = views.iter().flat_map(|view| view.members.values()).chain(guests);
        let hosts = all.flat_map(ringkeeper_zab::Member::hosts).map(str::to_owned).collect();
        turn.out.peer.push(PeerEffect::Admit { hosts });
    }

    /// Clients are shown a list that has become active without a transaction.
    pub fn release_view(&mut self, turn: &mut Turn<'_>) {
        if self.settings.reconfig.is_some() {
            let changes = self.show_view(turn);
            let zxid = turn.core.last_proposed.max(turn.core.last_committed);
            turn.core.waiting.push(Entry { zxid, changes, answer: None });
        }
    }

    /// Writes the active list into `/zookeeper/config`, unless that has it or the next one. This is no transaction: nothing below
    /// `/zookeeper/` is in the digest.
    fn show_view(&self, turn: &mut Turn<'_>) -> Changes {
        let (active, mut changes) = (&self.settings.view, Changes::new());
        let text = active.to_text();
        if self.voting.logged.is_some() || view_in_tree(turn.core).is_some_and(|view| view.to_text() == text) {
            return changes;
        }
        let header =
            TxnHeader { session: SessionId::NONE, cxid: Xid(0), zxid: Zxid(active.version), time: turn.now.wall };
        let set = Txn::Reconfig { path: path::CONFIG.into(), data: Some(text.as_bytes().into()), version: -1 };
        if let Err(error) = turn.core.tree.apply(&header, &set, &mut changes) {
            tracing::warn!(code = "RK3205", error = error.code(), "there is no znode for the list of members");
        }
        changes
    }
}

/// The list in `/zookeeper/config`. What a client has written there with `setData` is none: its version is never -1.
fn view_in_tree(core: &Core) -> Option<View> {
    let node = core.tree.get(path::CONFIG).filter(|node| node.znode().version() == -1)?;
    View::parse(str::from_utf8(node.data()?).ok()?).ok()
}
