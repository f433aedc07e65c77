//! The engine and the host that an executor could get on this machine.

use std::fmt;
use std::sync::mpsc;

use ringkeeper_config::EngineWish;

use super::engine::Engine;
use super::placement::{self, Place};
use super::refusal;

/// The log, `envi` and `check-config` show them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IoBackend {
    /// `ring` or `epoll`.
    pub engine: &'static str,
    /// `glommio`, or `thread` where that cannot start.
    pub host: &'static str,
    /// Why there is no ring, if the configuration allows one.
    pub missing: Option<String>,
}

impl IoBackend {
    /// Opens the engine of an executor. Call it on the executor's own thread.
    ///
    /// Errors: there is no engine; a text for the operator.
    pub fn open(wish: EngineWish, host: &'static str) -> Result<(Engine, IoBackend), String> {
        let (engine, missing) = Engine::open(wish).map_err(|error| match wish {
            EngineWish::Ring => format!("ringkeeper.engine=ring, but {}", refusal::reason(&error)),
            _ => format!("cannot open epoll: {error}"),
        })?;
        let ways = IoBackend { engine: engine.name(), host, missing: missing.as_ref().map(refusal::reason) };
        Ok((engine, ways))
    }

    /// The engine and host that a server would get. A thread tries it, and ends at once.
    pub fn probe(wish: EngineWish) -> Result<IoBackend, String> {
        let (told, hear) = mpsc::channel();
        let place = Place { cpu: None, replica: false, shard: None, may_spin: false };
        let thread = placement::start(&place, move |host| {
            let _ = told.send(IoBackend::open(wish, host).map(|(_, ways)| ways));
        });
        thread.map_err(|error| format!("no thread for an executor: {error}"))?;
        hear.recv().map_err(|_| "an executor ended before it ran".to_owned())?
    }

    /// One line of advice if there is no ring.
    pub fn advice(&self) -> Option<String> {
        let reason = self.missing.as_ref()?;
        Some(format!(
            "clients are served by epoll, because {reason}; with io_uring busy cores do more (tuning/README.md)"
        ))
    }
}

impl fmt::Display for IoBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "engine={} host={}", self.engine, self.host)
    }
}
