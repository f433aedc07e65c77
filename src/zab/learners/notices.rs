//! Exchanges the notices about the session secret with the learners (`sessions.md`, "Session passwords"). Their content
//! is up to the caller.

use bytes::Bytes;
use ringkeeper_wire::base::{LinkId, ServerId, Zxid};
use ringkeeper_wire::codec::lease::SECRET_NOTICE;
use ringkeeper_wire::codec::peer::Packet;

use super::{Learners, LinkStage, MasterEffect};

impl Learners {
    /// Sets this server's notice. If it has changed, sends it to the learners that have sent one.
    pub fn set_notice(&mut self, notice: Bytes, out: &mut Vec<MasterEffect>) {
        let packet = Packet::with(SECRET_NOTICE, Zxid::NONE, notice).to_bytes();
        if self.notice_packet.as_ref() != Some(&packet) {
            self.broadcast_with(out, |link| link.notice.is_some().then(|| packet.clone()));
            self.notice_packet = Some(packet);
        }
    }

    pub fn has_notice(&self) -> bool {
        self.notice_packet.is_some()
    }

    /// A learner's first notice is answered at once, so that the answer precedes UPTODATE.
    pub(super) fn on_notice<E: From<MasterEffect>>(&mut self, link: LinkId, notice: &[u8], out: &mut Vec<E>) {
        let Some(learner) = self.links.get_mut(&link) else { return };
        let is_first = learner.notice.replace(Bytes::copy_from_slice(notice)).is_none();
        self.are_notices_new = true;
        if let Some(packet) = self.notice_packet.clone().filter(|_| is_first) {
            self.feed(link, packet, out);
        }
    }

    /// Whether [`Learners::notices`] has gained anything since the last call.
    pub fn take_news_of_notices(&mut self) -> bool {
        std::mem::take(&mut self.are_notices_new)
    }

    pub fn notice_of(&self, link: LinkId) -> Option<&Bytes> {
        self.links.get(&link)?.notice.as_ref()
    }

    /// Each learner's last notice. `None` for a learner that has acknowledged NEWLEADER without one.
    pub fn notices(&self) -> impl Iterator<Item = (ServerId, Option<&Bytes>)> {
        let known = self.links.values().filter(|link| link.notice.is_some() || link.stage >= LinkStage::Acked);
        known.map(|link| (link.server, link.notice.as_ref()))
    }
}
