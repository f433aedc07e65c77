//! The rounds of one side, which are also the JSON file of `--save` and `--baseline`.
//! Every later release must read the files in `samples`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use ringkeeper_sys::clock;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::identity::{self, Identity};
use super::rounds::{Figure, Figures};

/// Readers ignore unknown fields. Raise this number only if an earlier release would misread the file.
const FORMAT: u64 = 1;
/// Enough for the largest `--rounds`. The limit keeps a wrong path, such as a device, from filling the memory.
const BYTES_MAX: u64 = 32 << 20;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Saved {
    format: u64,
    /// The version of the generator.
    #[serde(default)]
    ringkeeper: String,
    /// When the run ended, in UTC.
    #[serde(default)]
    time: Option<String>,
    pub server: String,
    /// The name from `--name`.
    #[serde(default, rename = "name")]
    pub label: Option<String>,
    /// The placement of each server's threads, as far as its admin port has told it.
    #[serde(default)]
    pub placement: BTreeMap<String, String>,
    pub load: Identity,
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The keys of the figures that allow no verdict.
    #[serde(default)]
    pub inconclusive: Vec<String>,
    pub rounds: Vec<Figures>,
    /// The path from which it was read.
    #[serde(skip)]
    pub file: Option<String>,
}

impl Saved {
    pub(super) fn new(server: &str, load: Identity, rounds: Vec<Figures>) -> Saved {
        Saved {
            format: FORMAT,
            ringkeeper: env!("CARGO_PKG_VERSION").into(),
            time: Some(ringkeeper_history::moment::utc(clock::now().wall)),
            server: server.into(),
            load,
            rounds,
            ..Saved::default()
        }
    }

    /// The name for the output. Text from a file cannot control the terminal.
    pub(super) fn name(&self) -> String {
        self.label.as_ref().or(self.file.as_ref()).unwrap_or(&self.server).replace(char::is_control, " ")
    }

    /// A line on when and where the run was measured. `None` if neither a file nor a placement is known.
    pub(super) fn circumstances(&self) -> Option<String> {
        let time = self.time.iter().filter(|_| self.file.is_some()).map(|time| format!("measured at {time}"));
        let placements = self.placement.iter().map(|(server, placement)| format!("{server}: {placement}"));
        let facts = Vec::from_iter(time.chain(placements)).join("; ").replace(char::is_control, " ");
        (!facts.is_empty()).then(|| format!("{}: {facts}", self.name()))
    }

    pub(super) fn doubts(&self, figure: Figure) -> bool {
        self.inconclusive.iter().any(|key| key == figure.key())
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
        Ok(Saved { file: Some(name.clone()), ..saved.map_err(|why| format!("the baseline {name} {why}"))? })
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
        let is_valid =
            |it: &Figures| Figure::ALL.iter().filter_map(|figure| figure.of(it)).all(|it| (1e-9..1e15).contains(&it));
        match saved.rounds.iter().position(|round| !is_valid(round)) {
            Some(at) => Err(damaged(format!("round {} has an impossible figure", at + 1))),
            None if saved.rounds.len() < 2 => Err(damaged("it has fewer than two rounds".into())),
            None => Ok(saved),
        }
    }

    pub(super) fn check_load(&self, load: &Identity) -> Result<(), String> {
        match identity::differences(&self.load, load).join("; ") {
            none if none.is_empty() => Ok(()),
            some => {
                Err(format!("the baseline {} is of another load: {some}", self.file.as_ref().unwrap_or(&self.server)))
            }
        }
    }
}
