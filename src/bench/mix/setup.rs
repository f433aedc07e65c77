//! Computes the *setup*: the znodes that must be created before a mix runs.
//!
//! The mix's paths are relative to the benchmark run's new root znode, so the cleanup touches no other data. The root
//! starts empty, so the generator knows all znodes without asking the server.

use std::collections::HashMap;

use ringkeeper_wire::base::SplitMix64;

use super::spec::{SetupNode, Size, Source, Text};
use crate::plan::{self};

/// The characters in keeper-bench's names and random values.
pub(super) const LETTERS: &[u8; 62] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";

pub(crate) struct Znode {
    pub path: String,
    pub data: Vec<u8>,
}

/// The znodes to create, parents first, with their indexes by path and by `Source`.
pub(super) struct Setup {
    root: String,
    rng: SplitMix64,
    pub znodes: Vec<Znode>,
    /// The index in `znodes` of each path. These paths do not include `root`.
    index_by_path: HashMap<String, u32>,
    /// The indexes of the znodes in each set that a request can select: the children of a path, or the znodes with a
    /// tag.
    indexes_by_source: HashMap<Source, Vec<u32>>,
}

impl Setup {
    pub(super) fn new(root: &str, nodes: &[SetupNode], seed: u64) -> Setup {
        let (znodes, index_by_path, indexes_by_source) = Default::default();
        let mut setup = Setup { root: root.into(), rng: SplitMix64(seed), znodes, index_by_path, indexes_by_source };
        for node in nodes {
            setup.add(node, "");
        }
        setup
    }

    fn add(&mut self, node: &SetupNode, parent: &str) {
        for _ in 0..node.repeat {
            let name = match &node.name {
                Text::Fixed(name) => name.clone(),
                Text::Random(length) => self.random_name(*length),
            };
            let path = format!("{parent}/{name}");
            let number = self.index_or_insert(&path);
            self.znodes[number as usize].data = match &node.data {
                Text::Fixed(text) => text.clone().into_bytes(),
                Text::Random(size) => plan::value(size.draw(&mut self.rng) as usize),
            };
            if let Some(tag) = &node.tag {
                self.indexes_by_source.entry(Source::Tagged(tag.clone())).or_default().push(number);
            }
            for child in &node.children {
                self.add(child, &path);
            }
        }
    }

    /// A random name of at least one character.
    fn random_name(&mut self, length: Size) -> String {
        let length = Size { min: length.min.max(1), max: length.max.max(1) }.draw(&mut self.rng);
        (0..length).map(|_| char::from(LETTERS[self.rng.below(62) as usize])).collect()
    }

    /// Returns the index of `path` in `znodes`. Adds the znode and its ancestors if they are missing.
    pub(super) fn index_or_insert(&mut self, path: &str) -> u32 {
        if let Some(number) = self.index_by_path.get(path) {
            return *number;
        }
        let (parent, _) = path.rsplit_once('/').expect("an absolute path");
        if !parent.is_empty() {
            self.index_or_insert(parent);
        }
        let number = self.znodes.len() as u32;
        self.znodes.push(Znode { path: format!("{}{path}", self.root), data: Vec::new() });
        self.index_by_path.insert(path.into(), number);
        self.indexes_by_source.entry(Source::ChildrenOf(parent.into())).or_default().push(number);
        number
    }

    /// The indexes of the znodes that match `source` at the start of the benchmark run.
    pub(super) fn matching_indexes(&mut self, source: &Source) -> Vec<u32> {
        match source {
            Source::Path(path) => vec![self.index_or_insert(path)],
            Source::ChildrenOf(_) | Source::Tagged(_) => {
                self.indexes_by_source.get(source).cloned().unwrap_or_default()
            }
        }
    }
}
