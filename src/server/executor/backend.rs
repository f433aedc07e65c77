//! Reports which engine and which runtime (the "host") an executor uses. The io_uring engine is named `ring`. If
//! io_uring is unavailable, as it often is in containers, this file explains the reason to the operator.

use std::sync::mpsc;
use std::{fmt, io};

use ringkeeper_config::EnginePreference;
use rustix::process::{Resource, getrlimit};

use super::engine::Engine;
use super::placement::{self, Place};

/// An executor's engine and runtime, as shown in the log, `envi` and `check-config`.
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
    pub fn open(preference: EnginePreference, host: &'static str) -> Result<(Engine, IoBackend), String> {
        let (engine, missing) = Engine::open(preference).map_err(|error| match preference {
            EnginePreference::Ring => format!("ringkeeper.engine=ring, but {}", no_ring_reason(&error)),
            _ => format!("cannot open epoll: {error}"),
        })?;
        let send_only_remark =
            if engine.has_send_ring() { " for receiving, and only sends the replies with it" } else { "" };
        let backend = IoBackend {
            engine: engine.name(),
            host,
            missing: missing.map(|why| no_ring_reason(&why) + send_only_remark),
        };
        Ok((engine, backend))
    }

    /// The engine and host that a server would get. A thread tries it, and ends at once.
    pub fn probe(preference: EnginePreference) -> Result<IoBackend, String> {
        let (sender, receiver) = mpsc::channel();
        let place = Place { cpu: None, replica: false, shard: None };
        let thread = placement::start(&place, preference, move |host| {
            let _ = sender.send(IoBackend::open(preference, host).map(|(_, backend)| backend));
        });
        thread.map_err(|error| format!("cannot start a thread for an executor: {error}"))?;
        receiver.recv().map_err(|_| "the thread that probes the I/O backend exited without a result".to_owned())?
    }

    /// One line of advice if there is no ring.
    pub fn advice(&self) -> Option<String> {
        let reason = self.missing.as_ref()?;
        Some(format!(
            "clients are served by epoll, because {reason}; io_uring would give more throughput under load \
             (`ringkeeper help tuning`)"
        ))
    }
}

impl fmt::Display for IoBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "engine={} host={}", self.engine, self.host)
    }
}

/// The reason why a ring could not be opened.
fn no_ring_reason(error: &io::Error) -> String {
    let disabled = std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled").unwrap_or_default();
    let locked = getrlimit(Resource::Memlock).current;
    explain(error, disabled.trim(), locked)
}

/// `disabled`: the value of kernel.io_uring_disabled. `locked_bytes`: how much memory this process may lock.
fn explain(error: &io::Error, disabled: &str, locked_bytes: Option<u64>) -> String {
    match (error.raw_os_error(), disabled) {
        (Some(libc::EPERM), "1" | "2") => format!("kernel.io_uring_disabled={disabled}"),
        (Some(libc::EPERM | libc::EACCES), _) => {
            "a seccomp profile forbids io_uring, as is usual in containers".to_owned()
        }
        (Some(libc::ENOSYS), _) => "this kernel has no io_uring, or a seccomp profile hides it".to_owned(),
        (Some(libc::EMFILE | libc::ENFILE), _) => format!("there is no free file descriptor for io_uring ({error})"),
        (Some(libc::EINVAL), _) => "this kernel's io_uring is too old: ringkeeper needs Linux 6.1 to use it".to_owned(),
        (Some(libc::ENOMEM), _) => match locked_bytes {
            Some(bytes) => {
                format!("io_uring needs more locked memory than {} KiB (LimitMEMLOCK=, ulimit -l)", bytes >> 10)
            }
            None => error.to_string(),
        },
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_refusal_names_what_refuses() {
        let reason = |errno, disabled, locked| explain(&io::Error::from_raw_os_error(errno), disabled, locked);
        assert_eq!(reason(libc::EPERM, "2", None), "kernel.io_uring_disabled=2");
        assert!(reason(libc::EPERM, "0", None).contains("seccomp"));
        assert!(reason(libc::ENOSYS, "", None).contains("kernel"));
        assert!(reason(libc::ENOMEM, "0", Some(65_536)).contains("64 KiB"));
        assert!(reason(libc::EINVAL, "0", None).contains("Linux 6.1"));
    }
}
