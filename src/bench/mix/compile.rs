//! Compiles the description of a benchmark workload (a `Spec`) into tables (a `Mix`), from which the load generator can
//! quickly draw random requests.
//!
//! Paths become indexes, weights become cumulative sums, and impossible requests are rejected.

use std::collections::HashMap;

use super::setup::{Setup, Znode};
use super::spec::{Request, Size, Source, Spec, Text, Weighted};
use crate::plan::{self, Kind};
use crate::wire;

/// A mix, ready to be drawn from. Each connection keeps its changing state for itself (`ConnState`).
pub(crate) struct Mix {
    /// The znodes that must exist before the first request, parents first.
    pub znodes: Vec<Znode>,
    pub(super) requests: WeightedOps,
    /// The number of stocks that each connection has.
    pub(super) stocks: usize,
    /// Random values are slices of this.
    pub(super) random_bytes: Vec<u8>,
    pub(super) connections: usize,
    request_bytes_max: usize,
}

/// Operations and how often each is chosen.
pub(super) struct WeightedOps {
    pub ops: Vec<Op>,
    /// A random number below the total selects the first operation with a greater cumulative weight.
    pub cumulative_weights: Vec<u64>,
}

/// The znodes that a request chooses from. `setup_indexes` has indexes into `Mix::znodes`, and `stocks` has stock
/// numbers.
pub(super) struct Paths {
    pub setup_indexes: Vec<u32>,
    pub stocks: Vec<usize>,
}

pub(super) enum Data {
    Fixed(Vec<u8>),
    Random(Size),
}

pub(super) enum Op {
    /// Creates a child of a random parent from `under`, which has indexes into `Mix::znodes`, and remembers it in
    /// `stock`.
    /// With the probability `delete_threshold` / 2^32 it deletes a znode from that stock instead, if the stock has any.
    Create {
        under: Vec<u32>,
        name_length: Size,
        data: Data,
        delete_threshold: u64,
        stock: Option<usize>,
    },
    Set {
        at: Paths,
        data: Data,
    },
    /// Sets a watch if a random 32-bit number is below `watch_threshold`.
    Read {
        op: i32,
        at: Paths,
        watch_threshold: u64,
    },
    Multi {
        op: i32,
        size: Option<Size>,
        parts: WeightedOps,
    },
}

/// A value longer than this does not fit into a request of any server (jute.maxbuffer).
const VALUE_BYTES_MAX: u64 = 1 << 20;

impl Mix {
    /// The number of `connections` is needed to give each connection distinct znode names.
    pub(crate) fn new(spec: &Spec, root: &str, connections: usize) -> Result<Mix, String> {
        let mut compiler = Compiler {
            setup: Setup::new(root, &spec.setup, spec.seed),
            stocks: HashMap::new(),
            stock_count: 0,
            value_bytes_max: 0,
        };
        compiler.find_stocks(&spec.requests);
        let requests = compiler.choice(&spec.requests, Nesting::TopLevel)?;
        let path_bytes_max = compiler.setup.znodes.iter().map(|znode| znode.path.len()).max().unwrap_or_default();
        let parts = parts_max(&spec.requests);
        let name_bytes_max = name_bytes_max(&spec.requests);
        Ok(Mix {
            requests,
            stocks: compiler.stock_count,
            // The extra 64 KiB let values start at different offsets.
            random_bytes: plan::value(compiler.value_bytes_max + (64 << 10)),
            connections,
            // 64 and 96 bytes are generous allowances for the headers of the request and of each operation.
            request_bytes_max: 64 + parts * (compiler.value_bytes_max + path_bytes_max + name_bytes_max + 96),
            znodes: compiler.setup.znodes,
        })
    }

    pub(crate) fn request_bytes_max(&self) -> usize {
        self.request_bytes_max
    }

    /// `Read` if reads have at least half of the total weight, otherwise `Write`.
    pub(crate) fn predominant_kind(&self) -> Kind {
        let (mut reads, mut last) = (0, 0);
        for (op, limit) in self.requests.ops.iter().zip(&self.requests.cumulative_weights) {
            if op.kind() == Kind::Read {
                reads += limit - last;
            }
            last = *limit;
        }
        if 2 * reads >= last { Kind::Read } else { Kind::Write }
    }
}

impl Op {
    pub(super) fn kind(&self) -> Kind {
        match self {
            Op::Read { .. } | Op::Multi { op: wire::op::MULTI_READ, .. } => Kind::Read,
            Op::Create { .. } | Op::Set { .. } | Op::Multi { .. } => Kind::Write,
        }
    }
}

/// The largest number of operations in one request.
fn parts_max(requests: &[Weighted]) -> usize {
    let parts = requests.iter().map(|one| match &one.request {
        Request::Multi { size, parts } => size.map_or(parts.len(), |size| size.max as usize),
        _ => 1,
    });
    parts.max().unwrap_or(1)
}

fn name_bytes_max(requests: &[Weighted]) -> usize {
    let names = requests.iter().map(|one| match &one.request {
        Request::Create { name_length, .. } => name_length.max as usize,
        Request::Multi { parts, .. } => name_bytes_max(parts),
        _ => 0,
    });
    names.max().unwrap_or_default()
}

/// Converts a probability to a threshold for random 32-bit numbers.
fn probability_threshold(share: f64) -> u64 {
    (share * (1u64 << 32) as f64) as u64
}

/// Every request, those inside multis as well.
fn flatten_multis(requests: &[Weighted]) -> impl Iterator<Item = &Request> {
    requests.iter().flat_map(|one| {
        let inner: &[Weighted] = if let Request::Multi { parts, .. } = &one.request { parts } else { &[] };
        std::iter::once(&one.request).chain(inner.iter().map(|part| &part.request))
    })
}

/// The name under which other requests can select the znodes that a `create` makes.
///
/// With `tag: t` the name is `tagged: t`. Without a tag and with the single parent `/a`, it is `children_of: /a`. In
/// any other case there is no such name, and the result is `None`.
fn source_of_created(under: &[Source], tag: Option<&String>) -> Option<Source> {
    match (tag, under) {
        (Some(tag), _) => Some(Source::Tagged(tag.clone())),
        (None, [Source::Path(path)]) => Some(Source::ChildrenOf(path.clone())),
        _ => None,
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Nesting {
    TopLevel,
    InMulti,
}

struct Compiler {
    setup: Setup,
    /// The stock number of each source that creates add to.
    stocks: HashMap<Source, usize>,
    stock_count: usize,
    value_bytes_max: usize,
}

impl Compiler {
    /// Gives a stock to each create whose znodes are later used or deleted. Other znodes need not be remembered.
    fn find_stocks(&mut self, requests: &[Weighted]) {
        let used_sources: Vec<&Source> = flatten_multis(requests)
            .filter_map(|request| match request {
                Request::Set { at, .. } | Request::Get { at, .. } | Request::List { at, .. } => Some(at),
                Request::Create { .. } | Request::Multi { .. } => None,
            })
            .flatten()
            .collect();
        for request in flatten_multis(requests) {
            let Request::Create { under, tag, remove_factor, .. } = request else { continue };
            let Some(set) = source_of_created(under, tag.as_ref()) else { continue };
            if (*remove_factor > 0.0 || used_sources.contains(&&set)) && !self.stocks.contains_key(&set) {
                let stock = self.new_stock();
                self.stocks.insert(set, stock);
            }
        }
    }

    fn new_stock(&mut self) -> usize {
        self.stock_count += 1;
        self.stock_count - 1
    }

    fn choice(&mut self, requests: &[Weighted], nesting: Nesting) -> Result<WeightedOps, String> {
        let mut cumulative_weights = Vec::new();
        let mut sum = 0u64;
        for one in requests {
            sum = sum.saturating_add(one.weight);
            cumulative_weights.push(sum);
        }
        if sum >= 1 << 32 {
            return Err("the weights are too large: together they must stay below 2^32".into());
        }
        let ops = requests.iter().map(|one| self.op(&one.request, nesting)).collect::<Result<_, _>>()?;
        Ok(WeightedOps { ops, cumulative_weights })
    }

    fn op(&mut self, request: &Request, nesting: Nesting) -> Result<Op, String> {
        Ok(match request {
            Request::Create { under, name_length, data, remove_factor, tag } => {
                let stock = match source_of_created(under, tag.as_ref()) {
                    Some(set) => self.stocks.get(&set).copied(),
                    // No other request can select these znodes, but this create needs a stock to delete from.
                    None if *remove_factor > 0.0 => Some(self.new_stock()),
                    None => None,
                };
                let under = self.paths(under)?;
                if !under.stocks.is_empty() {
                    return Err("a `create` below the znodes of another `create` is not supported".into());
                }
                let (data, delete_threshold) = (self.data(data)?, probability_threshold(*remove_factor));
                Op::Create { under: under.setup_indexes, name_length: *name_length, data, delete_threshold, stock }
            }
            Request::Set { at, data } => Op::Set { at: self.paths(at)?, data: self.data(data)? },
            Request::Get { at, watch } => {
                Op::Read { op: wire::op::GET_DATA, at: self.paths(at)?, watch_threshold: probability_threshold(*watch) }
            }
            Request::List { at, watch } => {
                // A multiRead supports getChildren, but not getChildren2.
                let op = if nesting == Nesting::InMulti { wire::op::GET_CHILDREN } else { wire::op::GET_CHILDREN2 };
                Op::Read { op, at: self.paths(at)?, watch_threshold: probability_threshold(*watch) }
            }
            Request::Multi { size, parts } => {
                let parts = self.choice(parts, Nesting::InMulti)?;
                let reads = parts.ops.iter().filter(|op| op.kind() == Kind::Read).count();
                let op = match reads {
                    0 => wire::op::MULTI,
                    _ if reads == parts.ops.len() => wire::op::MULTI_READ,
                    _ => return Err("a `multi` must contain either reads or writes, not both".into()),
                };
                if size.is_some_and(|size| size.min == 0 || size.max > 10_000) {
                    return Err("the `size` of a multi must lie between 1 and 10000".into());
                }
                Op::Multi { op, size: *size, parts }
            }
        })
    }

    fn data(&mut self, text: &Text) -> Result<Data, String> {
        let (data, bytes) = match text {
            Text::Fixed(text) => (Data::Fixed(text.clone().into_bytes()), text.len() as u64),
            Text::Random(size) => (Data::Random(*size), size.max),
        };
        if bytes > VALUE_BYTES_MAX {
            return Err(format!("values of {bytes} bytes are too large; the limit is {VALUE_BYTES_MAX}"));
        }
        self.value_bytes_max = self.value_bytes_max.max(bytes as usize);
        Ok(data)
    }

    /// Resolves `sources` to znodes of the setup and to stocks. Fails for a source that could never contain a znode.
    fn paths(&mut self, sources: &[Source]) -> Result<Paths, String> {
        let mut paths = Paths { setup_indexes: Vec::new(), stocks: Vec::new() };
        for source in sources {
            let members = self.setup.matching_indexes(source);
            let stock = self.stocks.get(source).copied();
            paths.stocks.extend(stock);
            match source {
                _ if stock.is_some() || !members.is_empty() => paths.setup_indexes.extend(members),
                Source::ChildrenOf(path) => {
                    return Err(format!("`children_of: {path}`: the setup makes no children there"));
                }
                Source::Tagged(tag) => return Err(format!("`tagged: {tag}`: no znode of the setup has this tag")),
                Source::Path(_) => unreachable!("a path has itself as its member"),
            }
        }
        Ok(paths)
    }
}
