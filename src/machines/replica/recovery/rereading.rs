//! A member reads a state from its disk again. The order and its result are plain values, so that another thread can do
//! the reading while the member goes on.

use ringkeeper_wire::base::Zxid;

use super::{BootError, BootMedia, State, reload, reload_below, tree_rules};
use crate::replica::{Reload, Settings};

/// All that it takes to read what [`Effects::reload`](crate::replica::Effects::reload) asks for.
#[derive(Clone, Debug)]
pub struct Rereading {
    pub(in crate::replica) what: Reload,
    /// Where the disk's history ends; `None` if the start could not read it.
    pub(in crate::replica) last: Option<Zxid>,
    pub(in crate::replica) settings: Settings,
}

/// What has come of it.
pub struct Reread {
    pub(in crate::replica) what: Reload,
    pub(in crate::replica) state: Result<State, BootError>,
}

impl Rereading {
    /// Takes as long as a start.
    pub fn read(&self, media: &dyn BootMedia) -> Reread {
        let settings = &self.settings;
        let state = match (self.what, self.last) {
            // Until there is another history, this server has none.
            (Reload::All, None) => Ok(State::empty(tree_rules(settings))),
            (Reload::All, Some(to)) | (Reload::Through(to), _) => reload(media, settings, to),
            (Reload::Below(bound), _) => reload_below(media, settings, bound),
        };
        Reread { what: self.what, state }
    }
}
