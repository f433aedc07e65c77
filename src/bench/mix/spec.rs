//! The description of a mix, which is a workload in the style of keeper-bench: initial znodes and weighted requests.

use ringkeeper_wire::base::SplitMix64;

/// An inclusive range. Each use draws a new number from it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Size {
    pub min: u64,
    pub max: u64,
}

impl Size {
    /// A number from `min` to `max`, both included.
    #[inline]
    pub(crate) fn draw(self, rng: &mut SplitMix64) -> u64 {
        self.min + rng.below(self.max - self.min + 1)
    }

    pub(crate) const fn fixed(size: u64) -> Size {
        Size { min: size, max: size }
    }
}

/// A name or a value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Text {
    Fixed(String),
    Random(Size),
}

impl Text {
    pub(crate) const EMPTY: Text = Text::Fixed(String::new());
}

/// Znodes of one kind, created before the benchmark run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SetupNode {
    pub name: Text,
    pub data: Text,
    pub repeat: u64,
    /// A label by which requests can refer to these znodes.
    pub tag: Option<String>,
    pub children: Vec<SetupNode>,
}

/// A set of znodes from which a request takes its path. With several sources, the request uses their union.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Source {
    Path(String),
    ChildrenOf(String),
    Tagged(String),
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Request {
    /// Creates a new znode. With probability `remove_factor`, deletes a previously created znode instead.
    Create {
        under: Vec<Source>,
        name_length: Size,
        data: Text,
        remove_factor: f64,
        tag: Option<String>,
    },
    Set {
        at: Vec<Source>,
        data: Text,
    },
    /// `watch` is the probability of setting a watch, here and in `List`.
    Get {
        at: Vec<Source>,
        watch: f64,
    },
    List {
        at: Vec<Source>,
        watch: f64,
    },
    /// `size` requests drawn from `parts`; without a size, one of each.
    Multi {
        size: Option<Size>,
        parts: Vec<Weighted>,
    },
}

/// A request with its weight, relative to the other requests in the same list.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Weighted {
    pub weight: u64,
    pub request: Request,
}

/// A mix, and how it is meant to be run.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Spec {
    pub setup: Vec<SetupNode>,
    pub requests: Vec<Weighted>,
    pub seed: u64,
    pub terms: RunDefaults,
}

/// The mix's default options. The command line overrides them.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct RunDefaults {
    pub servers: Option<String>,
    pub connections: Option<usize>,
    pub outstanding: Option<usize>,
    pub warmup_s: Option<f64>,
    pub duration_s: Option<f64>,
    pub session_timeout_ms: Option<u64>,
    /// Remarks on settings that a benchmark run does not follow exactly.
    pub remarks: Vec<&'static str>,
}
