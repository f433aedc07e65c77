//! Times a sample of the requests, from their arrival until the socket has taken the reply.
//!
//! The shard gets only the time at which a turn began, and a read is over within that turn. So the shard chooses the
//! samples, and the driver adds the times after it has sent the turn's replies ([`Shard::time_samples`]). The next tick
//! sends the samples to the replica, which keeps the histograms.
//!
//! Samples are chosen by counting requests. Choosing them by time would miss most of the requests that a stall has
//! delayed, because those are answered together. Each sample is weighted with the requests since the previous one.

use ringkeeper_state::mail::{RequestKind, TimedRequest, ToReplica};
use ringkeeper_wire::base::{ConnId, Instant, Zxid};

use crate::shard::clients::conn::Conn;
use crate::shard::{Effects, Shard};

/// The distance between two samples is the number of recent requests divided by this. A busy shard thus takes about 450
/// samples of each kind in a second, and a shard with fewer than 300 requests a second samples them all.
const SAMPLES_PER_RECENT: u64 = 32;

/// The most samples that wait for their replies to be sent.
const UNSENT_MAX: usize = 256;

pub(crate) struct Sampler {
    /// In the order of [`RequestKind::ALL`].
    strides: [Stride; RequestKind::ALL.len()],
    /// Whether a sample in `unsent` lacks a time that the driver can give now.
    needs_times: bool,
    /// Oldest first.
    unsent: Vec<Sample>,
    timed: Vec<TimedRequest>,
}

/// Chooses the samples among the requests of one kind.
#[derive(Clone, Copy)]
struct Stride {
    since_sample: u64,
    /// The next sample is taken when `since_sample` reaches this.
    length: u64,
    /// The number of recent requests, up to the last sample. Each tick halves this number.
    recent: u64,
}

/// The stride of a shard whose driver gives no times.
const NEVER: u64 = u64::MAX;

struct Sample {
    conn: ConnId,
    request: TimedRequest,
    has_answer_time: bool,
    /// The length of the connection's output at the last check.
    output_bytes: usize,
    /// The bytes that must still be sent before the reply has left. New output can hide some of the progress.
    bytes_until_sent: usize,
    is_sent: bool,
}

impl Default for Sampler {
    fn default() -> Sampler {
        let strides = [Stride { since_sample: 0, length: NEVER, recent: 0 }; _];
        Sampler { strides, needs_times: false, unsent: Vec::new(), timed: Vec::new() }
    }
}

impl Sampler {
    /// Counts answered requests. If it returns true, [`Sampler::take`] must follow.
    #[inline(always)]
    pub(crate) fn is_due_after(&mut self, kind: RequestKind, count: u64) -> bool {
        let stride = &mut self.strides[kind as usize];
        stride.since_sample = stride.since_sample.wrapping_add(count);
        stride.since_sample >= stride.length
    }

    /// Samples the reply at the end of the connection's output.
    #[cold]
    pub(crate) fn take(&mut self, kind: RequestKind, (conn, c): (ConnId, &mut Conn), zxid: Zxid, arrived: Instant) {
        let stride = &mut self.strides[kind as usize];
        let weight = std::mem::take(&mut stride.since_sample);
        stride.recent += weight;
        stride.length = 1 + stride.recent / SAMPLES_PER_RECENT;
        // Drop the oldest sample, so that clients that do not read cannot keep the others from being sampled.
        if self.unsent.len() == UNSENT_MAX {
            self.unsent.remove(0);
        }
        self.unsent.push(Sample {
            conn,
            request: TimedRequest { kind, weight, zxid, arrived, answered: arrived, sent: arrived },
            has_answer_time: false,
            output_bytes: c.output.len(),
            bytes_until_sent: c.output.len(),
            is_sent: false,
        });
        (c.has_sample, self.needs_times) = (true, true);
    }

    /// Some output of a connection with samples has been sent.
    #[cold]
    pub(crate) fn on_flushed(&mut self, conn: ConnId, c: &mut Conn) {
        c.has_sample = false;
        for sample in self.unsent.iter_mut().filter(|sample| sample.conn == conn && !sample.is_sent) {
            let sent_bytes = sample.output_bytes.saturating_sub(c.output.len());
            sample.output_bytes = c.output.len();
            sample.bytes_until_sent = sample.bytes_until_sent.saturating_sub(sent_bytes);
            sample.is_sent = sample.bytes_until_sent == 0 && !c.has_zero_copy_reply();
            self.needs_times |= sample.is_sent;
            c.has_sample |= !sample.is_sent;
        }
    }

    /// Forgets the samples of closed connections, and sends the finished samples to the replica.
    pub(crate) fn on_tick(&mut self, is_open: impl Fn(ConnId) -> bool, out: &mut Effects) {
        for stride in self.strides.iter_mut().filter(|stride| stride.length != NEVER) {
            stride.recent /= 2;
            stride.length = 1 + stride.recent / SAMPLES_PER_RECENT;
            // Once a busy period has ended, the next sample's weight must not include that period's last requests.
            stride.since_sample = stride.since_sample.min(stride.length - 1);
        }
        self.unsent.retain(|sample| sample.is_sent || is_open(sample.conn));
        if !self.timed.is_empty() {
            // A copy, so that `timed` keeps its capacity and a read allocates nothing.
            out.mail.push(ToReplica::Timed(self.timed.clone()));
            self.timed.clear();
        }
    }

    pub(crate) fn start(&mut self) {
        self.strides = [Stride { since_sample: 0, length: 1, recent: 0 }; _];
        self.unsent.reserve(UNSENT_MAX);
        self.timed.reserve(2 * UNSENT_MAX);
    }
}

impl Shard {
    /// Called at the end of each turn. The driver began to send the turn's replies at `answered`, and had finished at
    /// `sent`.
    #[inline]
    pub fn time_samples(&mut self, answered: Instant, sent: Instant) {
        let Sampler { needs_times, unsent, timed, .. } = &mut self.counters.sampler;
        if !std::mem::take(needs_times) {
            return;
        }
        unsent.retain_mut(|Sample { request, has_answer_time, is_sent, .. }| {
            if !std::mem::replace(has_answer_time, true) {
                request.answered = answered.max(request.arrived);
            }
            timed.extend(is_sent.then(|| TimedRequest { sent: sent.max(request.answered), ..*request }));
            !*is_sent
        });
    }
}
