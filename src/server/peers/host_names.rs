//! Whether members' host names are verified while `ssl.quorum.hostnameVerification` is unset.
//!
//! An ensemble may work with certificates that do not name their hosts, and must not lose those members. So
//! verification begins only when all other members have passed a test handshake (`trial.rs`). A file records that, so
//! that a restart does not suspend it.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use ringkeeper_config::quorum::DefaultVerification;
use ringkeeper_sys::durable;
use ringkeeper_sys::layout::HOST_NAMES_VERIFIED;

/// What messages call the cause of the verification.
pub(super) const SETTING: &str = "the default of ssl.quorum.hostnameVerification";

pub(crate) struct HostNames {
    file: PathBuf,
    scope: DefaultVerification,
    is_enforced: AtomicBool,
}

impl HostNames {
    /// Blocks.
    pub(crate) fn read(data_dir: &Path, scope: DefaultVerification) -> HostNames {
        let file = data_dir.join(HOST_NAMES_VERIFIED);
        HostNames { is_enforced: file.exists().into(), file, scope }
    }

    pub(crate) fn is_enforced(&self) -> bool {
        self.is_enforced.load(Ordering::Relaxed)
    }

    pub(super) fn covers_callers(&self) -> bool {
        self.scope == DefaultVerification::BothDirections
    }

    pub(super) fn is_enforced_for_callers(&self) -> bool {
        self.covers_callers() && self.is_enforced()
    }

    /// Blocks.
    pub(crate) fn enforce(&self) {
        self.is_enforced.store(true, Ordering::Relaxed);
        if let Err(error) = durable::replace(&self.file, b"") {
            let file = self.file.display();
            tracing::warn!(code = "RK1203", %error, "cannot write {file}, so a restart suspends host name verification");
        }
        tracing::info!(
            "the certificates of all other members name their hosts, so host names are verified from now on"
        );
    }
}
