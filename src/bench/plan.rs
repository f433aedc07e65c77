//! Produces the request bytes of a workload. Target 42 has the path `ROOT/k0000042`.
//!
//! Most workloads use templates, which are encoded in advance. Sending a request copies the template and fills in the
//! xid and the target. The name of a new znode is filled in as sixteen hexadecimal digits. The requests of a weighted
//! mix differ in length, so `mix` encodes each when it is sent.

use std::time::{SystemTime, UNIX_EPOCH};

use ringkeeper_wire::base::SplitMix64;
use ringkeeper_wire::codec::extension::Extension as Op;
use ringkeeper_wire::codec::jute::STAT_BYTES;

use super::args::Extension;
use super::mix::{ConnState, Mix};
use super::targets::Targets;
use super::{BenchCommand, Workload, wire};

/// Reads and writes are counted and timed separately.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Read = 0,
    Write = 1,
}

/// The kind of a request, so that its reply can be checked and counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RequestInfo {
    pub kind: Kind,
    /// Whether the request is a multi. A multi reports its failure in the body of the reply, not in the header.
    pub multi: bool,
    /// The operation code, for a load that reacts to replies. A plan leaves it 0.
    pub op: i32,
}

impl RequestInfo {
    pub(crate) const READ: RequestInfo = RequestInfo { kind: Kind::Read, multi: false, op: 0 };
    pub(crate) const WRITE: RequestInfo = RequestInfo { kind: Kind::Write, multi: false, op: 0 };
}

/// One encoded frame that serves for all targets. With millions of targets, a frame per target would cause cache
/// misses.
#[derive(Default)]
struct Template {
    bytes: Vec<u8>,
    /// Where the target's digits start in the frame. A multi contains two paths, so there are two offsets: (first path,
    /// last path). For other requests both are equal.
    target_offsets: (usize, usize),
    /// The offset of the sixteen digits of a new znode's name, or 0 if the frame has none.
    new_name_offset: usize,
}

impl Template {
    /// Builds a template from `encode`, which writes the request for a given target. To locate the target's digits, it
    /// encodes the targets 0000000 and 9999999 and looks which bytes differ.
    fn build(encode: impl Fn(usize, &mut Vec<u8>)) -> Self {
        let (mut bytes, mut other) = (Vec::new(), Vec::new());
        encode(0, &mut bytes);
        encode(9_999_999, &mut other);
        let digits: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != other[*at]).collect();
        Template { bytes, target_offsets: (digits[0], digits[digits.len() - TARGET_DIGITS]), new_name_offset: 0 }
    }

    /// Finds the placeholder of new paths, which follows the target and a slash.
    fn with_digits(mut self) -> Self {
        self.new_name_offset = self.target_offsets.1 + TARGET_DIGITS + 1;
        assert!(self.bytes[self.new_name_offset..].starts_with(PLACEHOLDER));
        self
    }

    /// Appends the frame with this target and xid. Returns its offset in `out`.
    #[inline]
    fn copy(&self, target: usize, xid: i32, out: &mut Vec<u8>) -> usize {
        let at = out.len();
        out.extend_from_slice(&self.bytes);
        out[at + wire::XID_AT..at + wire::XID_AT + 4].copy_from_slice(&xid.to_be_bytes());
        write_target(target, &mut out[at + self.target_offsets.1..]);
        at
    }

    #[inline]
    fn copy_new_path(&self, target: usize, xid: i32, name: u64, out: &mut Vec<u8>) {
        let at = self.copy(target, xid, out) + self.new_name_offset;
        for (place, byte) in out[at..at + 16].iter_mut().enumerate() {
            *byte = b"0123456789abcdef"[((name >> (60 - 4 * place)) & 15) as usize];
        }
    }
}

/// Writes `target` as seven decimal digits, like `{target:07}`. This runs for every request, so it computes all digits
/// together in one `u64`: 01234567 is split into 0123|4567, then into 01|23|45|67, and then into single digits.
#[inline]
fn write_target(target: usize, out: &mut [u8]) {
    // `* 10_486 >> 20` divides each group by 100, and `* 103 >> 10` by 10. 0x30 turns a digit into ASCII. The first of
    // the eight digits is always zero, and is dropped.
    let fours = (target as u64 / 10_000) | ((target as u64 % 10_000) << 32);
    let hundreds = ((fours * 10_486) >> 20) & 0x7f_0000_007f;
    let twos = hundreds | ((fours - hundreds * 100) << 16);
    let tens = ((twos * 103) >> 10) & 0x000f_000f_000f_000f;
    let digits = tens | ((twos - tens * 10) << 8) | 0x3030_3030_3030_3030;
    out[..TARGET_DIGITS].copy_from_slice(&digits.to_le_bytes()[1..]);
}

const TARGET_DIGITS: usize = 7;
const PLACEHOLDER: &[u8; 16] = b"################";

/// A workload, ready to be sent.
pub(crate) enum Plan {
    Templates(Templates),
    Mix(Mix),
}

impl Plan {
    /// The longest request, in bytes. A buffer needs this much for each outstanding request.
    pub(crate) fn request_bytes_max(&self) -> usize {
        match self {
            Plan::Templates(templates) => templates.request_bytes_max(),
            Plan::Mix(mix) => mix.request_bytes_max(),
        }
    }

    /// The workload's predominant kind of request. Requests that were due but never sent count as this kind.
    pub(crate) fn predominant_kind(&self) -> Kind {
        match self {
            Plan::Templates(templates) => templates.predominant_kind(),
            Plan::Mix(mix) => mix.predominant_kind(),
        }
    }

    /// The first state of the benchmark run's connection `number`.
    pub(crate) fn new_conn_state(&self, number: u32) -> ConnState {
        match self {
            Plan::Templates(_) => ConnState::new(number),
            Plan::Mix(mix) => mix.new_conn_state(number),
        }
    }

    /// Appends the connection's next request to `out`, and returns its kind.
    #[inline]
    pub(crate) fn next(&self, rng: &mut SplitMix64, state: &mut ConnState, xid: i32, out: &mut Vec<u8>) -> RequestInfo {
        match self {
            Plan::Templates(templates) => templates.next(rng, state.conn, state.step, xid, out),
            Plan::Mix(mix) => mix.next(rng, state, xid, out),
        }
    }
}

/// A workload of requests that differ in their target alone.
pub(crate) struct Templates {
    workload: Workload,
    reads: Template,
    writes: Template,
    deletes: Template,
    /// A 32-bit random number below this is a write (mixed only).
    write_threshold: u64,
    targets: usize,
    target_distribution: Targets,
    /// The offset for the numbers that name new znodes.
    first_name: u64,
}

/// Printable bytes without an obvious pattern, so that no server gains by compressing them.
pub(crate) fn value(bytes: usize) -> Vec<u8> {
    let mut rng = SplitMix64(1);
    (0..bytes).map(|_| b'!' + (rng.next_u64() >> 32) as u8 % 94).collect()
}

/// The path of target number `target` below `root`; all targets have paths of one length.
pub(crate) fn target_path(root: &str, target: usize) -> String {
    format!("{root}/k{target:07}")
}

/// Encodes a request that Apache ZooKeeper lacks. The fields after the path are:
///
/// - `FilteredList`: watch, and a filter byte. The filter 1 (`true`) selects the persistent children.
/// - `ListWithData`: the same two, then "with stats" and "with data".
/// - `ChildrenPage`: an empty cursor, the page size, "with stats" and "with data".
/// - `ListRecursive`, `RemoveRecursive`: the maximum number of znodes.
/// - `CheckNotExists`, `TryRemove`: a version, where -1 matches any.
fn encode_extension(out: &mut Vec<u8>, extension: Extension, target: &str, data: &[u8]) {
    let absent = format!("{target}/absent");
    let begin = |out, op: Op, path: &str| wire::FrameWriter::request(out, 0, op.code()).buffer(path.as_bytes());
    let frame = match extension {
        Extension::FilteredList => begin(out, Op::FilteredList, target).flag(false).flag(true),
        Extension::ListWithData => begin(out, Op::ListWithData, target).flag(false).flag(true).flag(true).flag(true),
        Extension::ListRecursive => begin(out, Op::ListRecursive, target).int(i32::MAX),
        Extension::ChildrenPage => begin(out, Op::ChildrenPage, target).buffer(b"").int(100).flag(true).flag(true),
        Extension::CheckNotExists => begin(out, Op::CheckNotExists, &absent).int(-1),
        Extension::CreateIfNotExists => begin(out, Op::CreateIfNotExists, target).buffer(data).open_acl().int(0),
        Extension::RemoveRecursive => begin(out, Op::RemoveRecursive, &absent).int(100),
        // Any version, and -1 in each field of the stat.
        Extension::CheckStat => (0..=STAT_BYTES / 4).fold(begin(out, Op::CheckStat, target), |frame, _| frame.int(-1)),
        Extension::TryRemove => begin(out, Op::TryRemove, &absent).int(-1),
    };
    frame.finish();
}

impl Templates {
    pub(crate) fn new(args: &BenchCommand, root: &str) -> Templates {
        let data = value(args.value_bytes);
        let path = |target: usize| target_path(root, target);
        let new_path = |target: usize| format!("{}/{}", path(target), std::str::from_utf8(PLACEHOLDER).expect("ASCII"));
        let read_op = match args.workload {
            Workload::Exists => wire::op::EXISTS,
            Workload::List => wire::op::GET_CHILDREN2,
            _ => wire::op::GET_DATA,
        };
        let extension = |it| Template::build(|target, out| encode_extension(out, it, &path(target), &data));
        let reads = match args.requests.extension.filter(|it| it.is_list()) {
            Some(list) => extension(list),
            None => Template::build(|target, out| wire::read(out, 0, read_op, &path(target), false)),
        };
        let write_extension = args.requests.extension.filter(|it| !it.is_list());
        let writes = write_extension.map(extension).unwrap_or_else(|| match args.workload {
            Workload::Create | Workload::Churn => {
                Template::build(|target, out| wire::create(out, 0, &new_path(target), &data)).with_digits()
            }
            Workload::Multi => Template::build(|target, out| wire::multi(out, 0, &path(target), &path(target), &data)),
            _ => Template::build(|target, out| wire::set_data(out, 0, &path(target), &data)),
        });
        let deletes = match args.workload {
            Workload::Churn => Template::build(|target, out| wire::delete(out, 0, &new_path(target))).with_digits(),
            _ => Template::default(),
        };
        // With `--prepared`, znodes of earlier benchmark runs may exist. A random offset avoids their names.
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let first_name = if args.requests.prepared { SplitMix64(since.as_nanos() as u64).next_u64() } else { 0 };
        Templates {
            workload: args.workload,
            reads,
            writes,
            deletes,
            write_threshold: ((1u64 << 32) as f64 / (args.read_ratio + 1.0)) as u64,
            targets: args.keys,
            target_distribution: Targets::new(args.keys, args.requests.zipfian),
            first_name,
        }
    }

    fn request_bytes_max(&self) -> usize {
        self.reads.bytes.len().max(self.writes.bytes.len()).max(self.deletes.bytes.len())
    }

    fn predominant_kind(&self) -> Kind {
        match self.workload {
            Workload::Read | Workload::Exists | Workload::List | Workload::Mixed => Kind::Read,
            _ => Kind::Write,
        }
    }

    /// Appends request number `step` of connection number `conn` to `out`.
    #[inline]
    fn next(&self, rng: &mut SplitMix64, conn: u32, step: u64, xid: i32, out: &mut Vec<u8>) -> RequestInfo {
        let (target, random) = self.target_distribution.draw(rng);
        // The connection's number in the high bits makes names unique across connections.
        let name = |step: u64| self.first_name.wrapping_add((u64::from(conn) << 44) | step);
        match self.workload {
            Workload::Read | Workload::Exists | Workload::List => {
                self.reads.copy(target, xid, out);
                RequestInfo::READ
            }
            Workload::Mixed if random >= self.write_threshold => {
                self.reads.copy(target, xid, out);
                RequestInfo::READ
            }
            Workload::Multi => {
                let at = self.writes.copy(target, xid, out);
                // The multi checks the next target, and sets this target.
                write_target((target + 1) % self.targets, &mut out[at + self.writes.target_offsets.0..]);
                RequestInfo { multi: true, ..RequestInfo::WRITE }
            }
            Workload::Create => {
                self.writes.copy_new_path(target, xid, name(step), out);
                RequestInfo::WRITE
            }
            // Even steps create a znode, and odd steps delete it. The server keeps a connection's requests in order, so
            // the delete need not wait for the reply to the create.
            Workload::Churn => {
                let parent_target = conn as usize % self.targets;
                let template = if step.is_multiple_of(2) { &self.writes } else { &self.deletes };
                template.copy_new_path(parent_target, xid, name(step / 2), out);
                RequestInfo::WRITE
            }
            // Mixed and Write. The `clickhouse-*` workloads do not use templates.
            _ => {
                self.writes.copy(target, xid, out);
                RequestInfo::WRITE
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_gives_the_frame_that_would_be_encoded() {
        let encode =
            |target: usize, xid: i32, out: &mut Vec<u8>| wire::set_data(out, xid, &target_path("/0", target), b"00");
        let template = Template::build(|target, out| encode(target, 0, out));
        for target in (0..10_000).chain((0..10_000_000).step_by(997)).chain([9_999_999]) {
            let (mut copied, mut encoded) = (vec![1], vec![1]);
            template.copy(target, 5, &mut copied);
            encode(target, 5, &mut encoded);
            assert_eq!(copied, encoded, "{target}");
        }
    }
}
