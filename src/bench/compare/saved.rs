//! The JSON file of `--save` and `--baseline`. Every later release must read the files in `samples`.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::identity::{self, Identity};
use super::rounds::Figures;

/// Readers ignore unknown fields. Raise this number only if an earlier release would misread the file.
const FORMAT: u64 = 1;
/// Enough for the largest `--rounds`. The limit keeps a wrong path, such as a device, from filling the memory.
const BYTES_MAX: u64 = 32 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Saved {
    format: u64,
    /// The version of the generator.
    #[serde(default)]
    ringkeeper: String,
    pub server: String,
    pub load: Identity,
    #[serde(default)]
    pub warnings: Vec<String>,
    pub rounds: Vec<Figures>,
    /// The path from which it was read.
    #[serde(skip)]
    pub name: String,
}

impl Saved {
    pub(super) fn new(server: &str, load: Identity, rounds: Vec<Figures>, warnings: Vec<String>) -> Saved {
        let (ringkeeper, server) = (env!("CARGO_PKG_VERSION").into(), server.into());
        Saved { format: FORMAT, ringkeeper, server, load, warnings, rounds, name: String::new() }
    }

    pub(super) fn to_text(&self) -> String {
        serde_json::to_string_pretty(self).expect("all keys are strings") + "\n"
    }

    pub(super) fn read(path: &Path) -> Result<Saved, String> {
        let (name, mut bytes) = (path.display().to_string(), Vec::new());
        File::open(path)
            .and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes))
            .map_err(|error| format!("cannot read the baseline {name}: {error}"))?;
        let saved = Saved::parse(&ringkeeper_wire::base::saved::text(&bytes));
        Ok(Saved { name: name.clone(), ..saved.map_err(|why| format!("the baseline {name} {why}"))? })
    }

    pub(super) fn parse(text: &str) -> Result<Saved, String> {
        let damaged = |why: String| format!("is damaged, or was not written by --save: {why}");
        // Look at the number first, because a later format may have any other shape.
        let value: Value = serde_json::from_str(text).map_err(|error| damaged(error.to_string()))?;
        match value["format"].as_u64() {
            Some(FORMAT) => {}
            Some(later) if later > FORMAT => {
                return Err(format!(
                    "has format {later}, but this release reads format {FORMAT}; use a newer ringkeeper"
                ));
            }
            _ => return Err(damaged("it has no valid `format` number".into())),
        }
        let saved: Saved = serde_json::from_str(text).map_err(|error| damaged(error.to_string()))?;
        let is_valid = |it: &Figures| [it.ops_per_s, it.p50_us, it.p99_us].iter().all(|it| (1e-9..1e15).contains(it));
        match saved.rounds.iter().position(|round| !is_valid(round)) {
            Some(at) => Err(damaged(format!("round {} has an impossible figure", at + 1))),
            None if saved.rounds.len() < 2 => Err(damaged("it has fewer than two rounds".into())),
            None => Ok(saved),
        }
    }

    pub(super) fn check_load(&self, load: &Identity) -> Result<(), String> {
        match identity::differences(&self.load, load).join("; ") {
            none if none.is_empty() => Ok(()),
            some => Err(format!("the baseline {} is of another load: {some}", self.name)),
        }
    }
}
