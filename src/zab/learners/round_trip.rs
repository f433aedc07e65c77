//! The round trip of a learner's link, measured with one ping at a time.

use ringkeeper_wire::base::Instant;

/// A longer measurement moves the estimate by this fraction of the difference. A shorter one replaces it, so that a
/// busy moment does not look like distance.
const RISE_DIVISOR: u64 = 16;

#[derive(Debug, Default)]
pub(crate) struct RoundTrip {
    timed: Option<(u64, Instant)>,
    pub micros: Option<u64>,
}

impl RoundTrip {
    pub fn on_ping(&mut self, round: u64, now: Instant) {
        self.timed.get_or_insert((round, now));
    }

    pub fn on_pong(&mut self, round: u64, now: Instant) {
        if let Some((_, sent)) = self.timed.take_if(|(timed, _)| *timed <= round) {
            let took = now.micros_since(sent);
            self.micros = Some(self.micros.filter(|it| *it < took).map_or(took, |it| it + (took - it) / RISE_DIVISOR));
        }
    }
}
