//! Holds this server's TLS keys and trusted certificates, and reloads them when their files change.
//!
//! A task checks the files every second, so that certificates can be renewed without a restart. Only new connections
//! use the reloaded certificates. If the new files cannot be used, the old certificates stay in use and an error is
//! logged.

use std::fs;
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringkeeper_auth::tls::{Context, Settings};
use ringkeeper_sys::clock;

use crate::housekeeping::Housekeeping;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Keyring {
    context: Mutex<Arc<Context>>,
    /// The files' metadata, taken just before they were first read.
    known_stamps: Vec<FileStamp>,
    /// Why the files cannot be loaded. The context is then older than they are.
    load_error: Mutex<Option<String>>,
    /// A port needs these keys. Otherwise they wait for a reconfig, and nothing is reported about them.
    is_in_use: AtomicBool,
    /// Whether the test handshakes with other members (`peers/trial.rs`) must be repeated, because the certificates
    /// have changed or a handshake has failed.
    needs_test_handshake: AtomicBool,
}

/// Inode, length and ctime, which change with a file; `None` while the file is missing.
type FileStamp = Option<(u64, u64, i64, i64)>;

impl Keyring {
    /// Opens the stores. Errors: which setting or file is wrong, and what to do.
    pub(crate) fn open(settings: &Settings) -> Result<Keyring, String> {
        Keyring::open_spare(settings).inspect(|keyring| keyring.set_in_use(true))
    }

    /// Like [`Keyring::open`], for a port that is not open yet.
    pub(crate) fn open_spare(settings: &Settings) -> Result<Keyring, String> {
        Ok(Keyring {
            known_stamps: stamps(&Context::files(settings)),
            context: Mutex::new(open(settings)?),
            load_error: Mutex::default(),
            is_in_use: false.into(),
            needs_test_handshake: true.into(),
        })
    }

    pub(crate) fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::Relaxed)
    }

    pub(crate) fn set_in_use(&self, is_in_use: bool) {
        if self.is_in_use.swap(is_in_use, Ordering::Relaxed) != is_in_use {
            self.log();
        }
    }

    /// Logs the certificate that peers will see, or why the files cannot be loaded.
    fn log(&self) {
        if !self.is_in_use() {
            return;
        }
        if let Some(why) = &*self.load_error.lock().expect("no holder panics") {
            return tracing::error!(code = "RK1202", "the new certificates cannot be used, the old ones stay: {why}");
        }
        let context = self.context();
        for (is_healthy, line) in context.lines(clock::now().wall.0 / 1000) {
            match is_healthy {
                true => tracing::info!("{line}"),
                false => tracing::warn!(code = "RK1203", "{line}"),
            }
        }
        context.weaknesses().iter().for_each(|line| tracing::warn!(code = "RK1203", "{line}"));
    }

    /// The TLS context for a handshake that begins now.
    pub(crate) fn context(&self) -> Arc<Context> {
        self.context.lock().expect("no holder panics").clone()
    }

    /// The earliest expiry in this server's certificate chain, in seconds since 1970.
    pub(crate) fn expires(&self) -> i64 {
        self.context().first_expiry().0
    }

    pub(crate) fn is_stale(&self) -> bool {
        self.load_error.lock().expect("no holder panics").is_some()
    }

    pub(crate) fn request_test_handshake(&self) {
        self.needs_test_handshake.store(true, Ordering::Release);
    }

    pub(crate) fn take_test_request(&self) -> bool {
        self.needs_test_handshake.swap(false, Ordering::Acquire)
    }

    /// Starts the task that reloads changed files.
    pub(crate) fn watch(self: &Arc<Keyring>, settings: Settings, housekeeping: &Housekeeping) {
        let (keyring, files) = (self.clone(), Context::files(&settings));
        let (mut loaded_stamps, mut last_stamps) = (self.known_stamps.clone(), self.known_stamps.clone());
        housekeeping.repeat(CHECK_INTERVAL, move || {
            let earlier_stamps = std::mem::replace(&mut last_stamps, stamps(&files));
            // The operator may be in the middle of replacing several files, so two checks must find the same.
            if last_stamps != loaded_stamps && last_stamps == earlier_stamps {
                loaded_stamps = earlier_stamps;
                let loaded =
                    open(&settings).map(|context| *keyring.context.lock().expect("no holder panics") = context);
                *keyring.load_error.lock().expect("no holder panics") = loaded.err();
                keyring.log();
                keyring.request_test_handshake();
            }
            ControlFlow::Continue(())
        });
    }
}

fn open(settings: &Settings) -> Result<Arc<Context>, String> {
    Context::open(settings, &|path: &Path| fs::read(path)).map(Arc::new)
}

fn stamps(files: &[PathBuf]) -> Vec<FileStamp> {
    let stamp = |path: &PathBuf| {
        let metadata = fs::metadata(path).ok()?;
        Some((metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec()))
    };
    files.iter().map(stamp).collect()
}
