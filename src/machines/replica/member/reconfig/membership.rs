//! Tracks the active list of servers and the pending next list during a reconfiguration. Also tracks the invited
//! voters. `mod.rs` shows how they are admitted, and how a list becomes active.
//!
//! A pending list is of one of two kinds:
//! - A *logged* list is a transaction on `/zookeeper/config`. It is stored and truncated with the journal.
//! - An *offered* list arrives with NEWLEADER, and is stored in `zoo.cfg.dynamic.next`. The first leader uses this to
//!   give the operator's list a version. An Apache leader may also offer a proposal that never reached its log.
//!
//! The active list and the offered list are fields of `EnsembleSettings`.
//!
//! No transaction is logged while `zoo.cfg.dynamic.next` or `zoo.cfg.dynamic.VERSION` is being written. Suppose that
//! the list changes from A to B to C, and C were logged before B's file is on disk. After a crash, the member would see
//! A as active and C as pending, and would not require a quorum of B.
//!
//! At the start, the data may have a newer list than the operator's handwritten one, whose version is 0:
//! - If the two have no server in common, and no list is offered, the data is a copy from another ensemble. The data's
//!   list is then foreign, and is ignored.
//! - Otherwise zoo.cfg may come from an old template, and the data's list counts as logged.
//!
//! `with_hosts_of` and `named_view` only put real hosts in place of 0.0.0.0.

use std::sync::Arc;

use ringkeeper_state::mail::{Changes, Entry, Submit};
use ringkeeper_wire::base::{Epoch, ErrorCode, Instant, Now, ServerId, SessionId, Xid, Zxid, path};
use ringkeeper_wire::codec::request::ReconfigRequest;
use ringkeeper_wire::codec::txn::{Txn, TxnHeader};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::{Mesh, View, Views};

use crate::replica::core::Core;
use crate::replica::member::election::voting::Voting;
use crate::replica::member::events::Context;
use crate::replica::member::role::Role;
use crate::replica::{Effects, EnsembleSettings, Lists, PeerEffect};

/// The interval at which a leader notifies absent members.
const NOTIFY_EVERY_MS: u64 = 1_000;

/// The longest time that a `reconfig` waits for its invited voters. It also waits at most a third of its session's
/// timeout.
const INVITATION_WAIT_MS_MAX: u64 = 3_000;

/// How long members keep connecting to an invited voter. The limit is needed because its address may be wrong.
const INVITATION_TTL_MS: u64 = 60_000;

#[derive(Default)]
pub(crate) struct Membership {
    /// The list of the last logged `reconfig`, until it is activated. Its version is always above the active list's.
    /// Always `None` if reconfiguration is disabled.
    logged: Option<Arc<View>>,
    /// Set at startup, and never changed.
    foreign_list_version: Option<i64>,
    /// The voters of the last invitation. Cleared `INVITATION_TTL_MS` after `invited_at`.
    invited: Vec<ringkeeper_zab::Member>,
    invited_at: Instant,
    /// The one `reconfig` that waits for its invited voters. No later request of its session is ordered before it.
    parked: Option<Box<ParkedReconfig>>,
    /// When absent members were last notified.
    notified_at: Instant,
}

/// A `reconfig` that waits for its invited voters.
pub(crate) struct ParkedReconfig {
    pub submit: Submit,
    /// The requested list, which has no quorum yet.
    pub next: View,
    /// The epoch in which the request arrived. It is never ordered in another epoch.
    pub epoch: Epoch,
    /// When the wait ends.
    pub until: Instant,
}

// The lists.
impl Membership {
    pub(crate) fn views(&self, settings: &EnsembleSettings) -> Views {
        debug_assert!(
            self.logged.as_ref().is_none_or(|logged| logged.version > settings.view.version),
            "a logged list is newer than the active list"
        );
        debug_assert!(self.logged.is_none() || settings.reconfig.is_some(), "a logged list needs `reconfigEnabled`");
        let next = self.logged.iter().chain(offered(settings)).max_by_key(|view| view.version);
        Views { active: settings.view.clone(), next: next.cloned() }
    }

    /// The newest list that is not active yet, and that a commit of `committed` activates.
    pub(crate) fn newest_through(&self, committed: Zxid, settings: &EnsembleSettings) -> Option<Arc<View>> {
        let due = self.logged.iter().chain(offered(settings)).filter(|view| view.version <= committed.0);
        due.max_by_key(|view| view.version).cloned()
    }

    /// Call at startup, before the active list overwrites the list in the tree.
    pub(crate) fn detect_foreign_list(&mut self, settings: &EnsembleSettings, core: &Core) {
        let in_tree = newer_view_in_tree(settings, core);
        self.foreign_list_version = in_tree.filter(|view| is_foreign_list(view, settings)).map(|view| view.version);
    }

    pub(crate) fn foreign_list_version(&self) -> Option<i64> {
        self.foreign_list_version
    }

    /// Takes the logged list from the tree.
    pub(crate) fn read_logged(&mut self, settings: &EnsembleSettings, core: &Core) {
        self.logged = logged_view(settings, core);
        if let Some(next) = &self.logged {
            tracing::info!(
                servers = next.to_text(),
                "the data has a newer list of servers: a leader needs a quorum of both the old and the new list"
            );
        }
    }

    /// Removes and returns the logged list, if it is older than `next`.
    pub(crate) fn take_logged_before(&mut self, next: &View) -> Option<Arc<View>> {
        self.logged.take_if(|before| before.version < next.version)
    }

    pub(crate) fn on_proposed(&mut self, next: Arc<View>) {
        tracing::info!(servers = next.to_text(), "a new list of servers is proposed");
        self.logged = Some(next);
    }

    /// Takes the newest list of this epoch's leader. It becomes the offered list if it is newer than the active and
    /// the logged one. Otherwise no list is offered any more.
    pub(crate) fn offer(
        &mut self,
        view: &View,
        voting: &mut Voting,
        settings: &mut EnsembleSettings,
        cx: &mut Context<'_>,
    ) {
        let Some(reconfig) = &mut settings.reconfig else { return };
        // A logged list that the leader lacks will never be committed.
        self.logged.take_if(|logged| logged.version > view.version);
        let known_version = self.logged.as_ref().unwrap_or(&settings.view).version;
        let offered = Some(Arc::new(view.with_hosts_of(&settings.view))).filter(|view| view.version > known_version);
        if reconfig.offered != offered {
            reconfig.offered = offered;
            write_lists(settings, cx);
        }
        self.announce(voting, settings, cx.out);
    }

    /// Makes `view` the active list, in the settings and on disk.
    pub(crate) fn activate(&mut self, view: &View, settings: &mut EnsembleSettings, cx: &mut Context<'_>) {
        let view = Arc::new(view.with_hosts_of(&settings.view));
        let reconfig = settings.reconfig.as_mut().expect("other lists are accepted only where the list may change");
        tracing::info!(servers = view.to_text(), "a new list of servers is active");
        match view.members.get(&settings.me) {
            Some(own) => {
                reconfig.client_ports.follow(&reconfig.own, own);
                reconfig.own = own.clone();
            }
            None => {
                tracing::info!(
                    "this server is not in the list of servers: it follows without a vote until it is added or stopped"
                )
            }
        }
        reconfig.offered.take_if(|offered| offered.version <= view.version);
        self.logged.take_if(|logged| logged.version <= view.version);
        settings.observer = view.is_observer(settings.me);
        settings.view = view;
        write_lists(settings, cx);
    }

    /// Tells the election and the driver who the members are.
    pub(crate) fn announce(&self, voting: &mut Voting, settings: &EnsembleSettings, out: &mut Effects) {
        if settings.reconfig.is_none() {
            return;
        }
        let views = self.views(settings);
        voting.set_views(&views, &self.invited, settings);
        let servers = views.iter().flat_map(|view| view.members.values()).chain(&self.invited);
        out.peer.push(PeerEffect::Admit { servers: servers.cloned().collect() });
    }

    /// Updates `/zookeeper/config` on the shards after a list has become active without a transaction.
    pub(crate) fn queue_view_for_shards(&self, settings: &EnsembleSettings, cx: &mut Context<'_>) {
        if settings.reconfig.is_some() {
            let changes = self.write_view_to_tree(settings, cx.core, cx.now);
            let zxid = cx.core.proposed().max(cx.core.committed());
            cx.core.release_queue_mut().push(Entry { zxid, changes, answer: None });
        }
    }

    /// Writes the active list into `/zookeeper/config`, unless that znode has the active or the next list. This needs
    /// no transaction, because the digest excludes everything below `/zookeeper/`.
    pub(crate) fn write_view_to_tree(&self, settings: &EnsembleSettings, core: &mut Core, now: Now) -> Changes {
        let active = &settings.view;
        let mut changes = Changes::new();
        let text = active.to_text();
        if self.logged.is_some() || view_in_tree(core).is_some_and(|view| view.to_text() == text) {
            return changes;
        }
        let header = TxnHeader { session: SessionId::NONE, cxid: Xid(0), zxid: Zxid(active.version), time: now.wall };
        let set = Txn::Reconfig { path: path::CONFIG.into(), data: Some(text.as_bytes().into()), version: -1 };
        if let Err(error) = core.apply_unlogged(&header, &set, &mut changes) {
            tracing::warn!(
                code = "RK3205",
                error = error.code(),
                "/zookeeper/config is missing: clients cannot read the member list"
            );
        }
        changes
    }

    /// The list that a client's `reconfig` asks for. `older` is a member that may run Apache or release 0.8.0.
    pub(crate) fn requested_view(
        &self,
        submit: &Submit,
        request: &ReconfigRequest<'_>,
        older: Option<ServerId>,
        voting: &Voting,
        settings: &EnsembleSettings,
        cx: &mut Context<'_>,
    ) -> Result<View, ErrorCode> {
        let voters_min = settings.reconfig.as_ref().ok_or(ErrorCode::ReconfigDisabled)?.voters_min;
        let core = &mut *cx.core;
        let active = &settings.view;
        if self.views(settings).next.is_some() {
            return Err(ErrorCode::ReconfigInProgress);
        }
        let is_conditional = request.version != -1;
        if is_conditional && request.version != active.version {
            return Err(ErrorCode::BadVersion);
        }
        // The new list's version is the zxid of its transaction, which must be above the active list's version.
        let next = voting.election().named_view().changed_by(request).map_err(BadReconfig::Request).and_then(|next| {
            if next.voters().count() < voters_min {
                return Err(BadReconfig::TooFewVoters);
            }
            if !settings.multi_address && next.members.values().any(|member| member.addresses.len() > 1) {
                return Err(BadReconfig::SeveralAddresses);
            }
            if let Some(older) = older.filter(|_| next.has_tls_ports() && !active.has_tls_ports())
                && mark("the first TLS port waits for older members")
            {
                return Err(BadReconfig::FirstTlsPort(older));
            }
            if core.proposed().0 < active.version {
                return Err(BadReconfig::ListAheadOfData);
            }
            Ok(View { version: core.proposed().next().0, ..next })
        });
        next.map_err(|why| {
            if let Some(left_out) = core.may_log(cx.now.mono) {
                tracing::info!(
                    session = %submit.session,
                    why = format!("{why:.200}"),
                    left_out,
                    "a reconfig is refused"
                );
            }
            ErrorCode::BadArguments
        })
    }
}

// Invited voters and absent members.
impl Membership {
    pub(crate) fn set_invited_voters(&mut self, invited: Vec<ringkeeper_zab::Member>, now: Instant) {
        self.invited = invited;
        self.invited_at = now;
    }

    /// Returns whether an invitation has ended just now.
    pub(crate) fn expire_invited_voters(&mut self, now: Instant) -> bool {
        let is_over = !self.invited.is_empty() && now.millis_since(self.invited_at) > INVITATION_TTL_MS;
        if is_over {
            self.invited.clear();
        }
        is_over
    }

    /// Lets a `reconfig` wait until `next` has a quorum. Returns false if it cannot wait.
    pub(crate) fn park(&mut self, submit: &Submit, next: View, epoch: Epoch, cx: &Context<'_>) -> bool {
        // A local session cannot wait, because the leader would not notice if it reconnected.
        let Some(timeout_ms) = cx.core.session_table().live_timeout_ms(submit.session) else { return false };
        if self.parked.is_some() {
            return false;
        }
        let until = cx.now.mono.plus_ms((timeout_ms as u64 / 3).min(INVITATION_WAIT_MS_MAX));
        self.parked = Some(Box::new(ParkedReconfig { submit: submit.clone(), next, epoch, until }));
        true
    }

    pub(crate) fn parked(&self) -> Option<&ParkedReconfig> {
        self.parked.as_deref()
    }

    pub(crate) fn take_parked(&mut self) -> Option<ParkedReconfig> {
        self.parked.take().map(|parked| *parked)
    }

    /// Returns the servers to which this member should send its vote now. The vote names the leader and carries the
    /// list of servers. It is sent once a second in two cases:
    ///
    /// - A leader notifies the absent members. Their own lists may be too old to name any running server.
    /// - A follower that is not in the list notifies all voters, so that they know about it. Any of them may become its
    ///   leader without an election.
    pub(crate) fn take_servers_to_notify(
        &mut self,
        role: &Role,
        mesh: &Mesh,
        settings: &EnsembleSettings,
        now: Instant,
    ) -> Vec<ServerId> {
        let is_unlisted = !settings.view.members.contains_key(&settings.me);
        let notifies = settings.reconfig.is_some() && role.is_in_epoch() && (role.leads() || is_unlisted);
        if !notifies {
            // The first notification is sent one interval after `notifies` becomes true.
            self.notified_at = now;
        }
        if now.millis_since(self.notified_at) < NOTIFY_EVERY_MS {
            return Vec::new();
        }
        self.notified_at = now;
        let view = &settings.view;
        let Role::Leading(leader) = role else {
            // Even a connected voter is notified: it may have lost power, and so have forgotten this server.
            return view.voters().collect();
        };
        let follows = |id| leader.learners().servers().any(|(_, learner)| learner == id);
        // An observer that uses an observer master has no link to the leader. It counts as present if it is connected
        // to the leader's election port.
        let has_master = |id| {
            settings.observer_master_port.is_some() && view.is_observer(id) && mesh.connected().any(|peer| peer == id)
        };
        view.members.keys().copied().filter(|id| *id != settings.me && !follows(*id) && !has_master(*id)).collect()
    }
}

/// The voters of `next` that have a host which is not in the `active` list.
pub(crate) fn voters_to_invite(next: &View, active: &View) -> Vec<ringkeeper_zab::Member> {
    let is_listed = |host: &str| active.members.values().flat_map(ringkeeper_zab::Member::hosts).any(|it| it == host);
    next.members.values().filter(|member| !member.observer && !member.hosts().all(is_listed)).cloned().collect()
}

fn offered(settings: &EnsembleSettings) -> Option<&Arc<View>> {
    settings.reconfig.as_ref()?.offered.as_ref()
}

/// Has the driver store the active and the offered list. The journal waits until they are durable.
fn write_lists(settings: &EnsembleSettings, cx: &mut Context<'_>) {
    let views = Views { active: settings.view.clone(), next: offered(settings).cloned() };
    cx.core.begin_server_list_write();
    cx.out.peer.push(PeerEffect::WriteLists(Box::new(Lists { views, own: settings.own().clone() })));
}

/// The next list, if the tree has one.
pub(crate) fn logged_view(settings: &EnsembleSettings, core: &Core) -> Option<Arc<View>> {
    let view = newer_view_in_tree(settings, core).filter(|view| !is_foreign_list(view, settings))?;
    Some(Arc::new(view.with_hosts_of(&settings.view)))
}

/// The list in the tree, if lists may change and it is newer than the active one.
fn newer_view_in_tree(settings: &EnsembleSettings, core: &Core) -> Option<View> {
    settings.reconfig.as_ref()?;
    view_in_tree(core).filter(|view| view.version > settings.view.version)
}

fn is_foreign_list(in_tree: &View, settings: &EnsembleSettings) -> bool {
    let is_handwritten = settings.view.version <= 0 && offered(settings).is_none();
    let has_common_server = settings
        .view
        .members
        .iter()
        .any(|(id, ours)| in_tree.members.get(id).is_some_and(|theirs| theirs.addresses == ours.addresses));
    is_handwritten && !has_common_server
}

/// The list in `/zookeeper/config`. A reconfig and [`Membership::write_view_to_tree`] leave the znode's version at -1.
/// Any other version comes from a `setData`, whose data is ignored.
fn view_in_tree(core: &Core) -> Option<View> {
    let node = core.tree().get(path::CONFIG).filter(|node| node.znode().version() == -1)?;
    View::parse(str::from_utf8(node.data()?).ok()?).ok()
}

/// Why a `reconfig` is answered with BadArguments.
#[derive(Debug, thiserror::Error)]
enum BadReconfig {
    /// Has the message from [`View::changed_by`].
    #[error("{0}")]
    Request(String),
    #[error("too few participants are left; one is enough with standaloneEnabled=false")]
    TooFewVoters,
    #[error("several addresses for one server need multiAddress.enabled=true")]
    SeveralAddresses,
    #[error(
        "the list cannot get its first TLS port while server {0}, or one of its observers, may run Apache ZooKeeper or \
         ringkeeper 0.8.0; upgrade it, or set secureClientPort instead"
    )]
    FirstTlsPort(ServerId),
    #[error("the list of servers is newer than the data; write it as server.N lines into every zoo.cfg")]
    ListAheadOfData,
}
