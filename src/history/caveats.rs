//! Caveats warn that the answer to a history query may be incomplete. Each has a text for people and a code for
//! commands.

use ringkeeper_wire::base::{WallMs, Zxid};
use serde::{Deserialize, Serialize};

use crate::answers::{Known, ZxidSpan};
use crate::json;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caveat {
    pub code: CaveatCode,
    pub text: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "code", rename_all = "snake_case")]
pub enum CaveatCode {
    /// The member may lack the newest changes.
    Stale,
    /// The list ends where this member's history begins. Another member may know older changes.
    Beginning,
    /// The list ends at the configured age limit.
    AgeLimit,
    Gap(ZxidSpan),
    /// Any other caveat, including a code that only a later release knows.
    #[serde(other)]
    Other,
}

impl Caveat {
    /// A caveat that commands only print.
    pub fn other(text: String) -> Caveat {
        Caveat { code: CaveatCode::Other, text }
    }
}

impl ZxidSpan {
    /// Describes a range of missing transactions.
    pub fn unknown_changes(&self) -> String {
        format!("changes after zxid {} up to {} are not known", self.after, self.through)
    }
}

/// The JSON of [`Known`]. The manual shows `caveats` as a list of strings, so the codes are a second list in the same order.
#[derive(Serialize, Deserialize)]
pub(crate) struct KnownJson {
    #[serde(with = "json::point")]
    from: Option<(Zxid, WallMs)>,
    caveats: Vec<String>,
    caveat_codes: Vec<CaveatCode>,
    gaps: Vec<ZxidSpan>,
}

impl From<Known> for KnownJson {
    fn from(Known { from, caveats, gaps }: Known) -> KnownJson {
        let (caveats, caveat_codes) = caveats.into_iter().map(|it| (it.text, it.code)).unzip();
        KnownJson { from, caveats, caveat_codes, gaps }
    }
}

impl From<KnownJson> for Known {
    fn from(KnownJson { from, caveats, caveat_codes, gaps }: KnownJson) -> Known {
        let caveats = std::iter::zip(caveat_codes, caveats).map(|(code, text)| Caveat { code, text }).collect();
        Known { from, caveats, gaps }
    }
}
