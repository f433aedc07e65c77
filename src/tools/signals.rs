//! Signal handling for commands. SIGINT, SIGTERM and SIGHUP normally terminate the process.
//! While a command holds a [`SignalGuard`], they are only recorded, and the command calls [`check`] between its steps.

use std::ffi::c_int;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, LazyLock, Once};
use std::time::Duration;

use libc::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;

use crate::error::{CommandError, Outcome};
use crate::ticks::with_ticks;

/// The longest time between two checks for a signal.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The signal that was caught last, or 0.
static CAUGHT: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);

/// For each signal, whether it ends the process.
static IS_FATAL: LazyLock<[Arc<AtomicBool>; 3]> = LazyLock::new(|| [SIGINT, SIGTERM, SIGHUP].map(handle));

fn handle(signal: c_int) -> Arc<AtomicBool> {
    let is_fatal = Arc::new(AtomicBool::new(true));
    if !is_ignored(signal) {
        flag::register_conditional_default(signal, is_fatal.clone())
            .and_then(|_| flag::register_usize(signal, CAUGHT.clone(), signal as usize))
            .expect("these signals can be handled");
    }
    is_fatal
}

/// Whether the signal is ignored, as under `nohup`. Such a signal stays ignored.
fn is_ignored(signal: c_int) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = ringkeeper_client::field(&status, "SigIgn").and_then(|mask| u64::from_str_radix(mask, 16).ok());
    mask.is_some_and(|mask| mask & (1 << (signal - 1)) != 0)
}

/// Signals are caught while this guard lives. It holds the previous values of `IS_FATAL`, and restores them when
/// dropped.
pub(crate) struct SignalGuard(Vec<bool>);

impl SignalGuard {
    /// Catches only SIGINT.
    pub(crate) fn interrupt() -> SignalGuard {
        SignalGuard(vec![IS_FATAL[0].swap(false, SeqCst)])
    }

    pub(crate) fn all() -> SignalGuard {
        SignalGuard(IS_FATAL.iter().map(|is_fatal| is_fatal.swap(false, SeqCst)).collect())
    }
}

impl Drop for SignalGuard {
    fn drop(&mut self) {
        IS_FATAL.iter().zip(&self.0).for_each(|(is_fatal, before)| is_fatal.store(*before, SeqCst));
        // Discard a signal that nobody has checked for, so that it does not abort the next command.
        take();
    }
}

/// Also records each of these signals with its sender, from now until the result is dropped.
pub(crate) fn with_senders() -> std::io::Result<SignalsInfo<WithRawSiginfo>> {
    SignalsInfo::new([SIGINT, SIGTERM, SIGHUP].into_iter().filter(|signal| !is_ignored(*signal)))
}

/// From now on Ctrl-Z does nothing.
pub(crate) fn ignore_sigtstp() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        flag::register(libc::SIGTSTP, Arc::default()).expect("this signal can be handled");
    });
}

/// Returns the caught signal, if any, and clears it.
pub(crate) fn take() -> Option<c_int> {
    Some(CAUGHT.swap(0, SeqCst) as c_int).filter(|signal| *signal != 0)
}

/// Fails if a signal was caught.
pub(crate) fn check() -> Outcome {
    take().map_or(Ok(()), |signal| Err(CommandError::silent(128 + signal as u8)))
}

/// Runs `work`. If a signal terminates the process meanwhile, first prints `unfinished_state`.
pub(crate) fn with_interrupt_message<T>(unfinished_state: &str, work: impl FnOnce() -> T) -> T {
    with_signal_handler(|signal| die_of(signal, unfinished_state), work)
}

/// Runs `work`. The first signal calls `request_end`, and is returned. A second signal terminates the process, after
/// printing `unfinished_state`.
pub(crate) fn with_orderly_interrupt<T>(
    request_end: impl Fn() + Send,
    unfinished_state: impl Fn() -> String + Send,
    work: impl FnOnce() -> T,
) -> (T, Option<c_int>) {
    let mut first = None;
    let first_signal = &mut first;
    let on_signal = move |signal| {
        if first_signal.replace(signal).is_some() {
            die_of(signal, &unfinished_state());
        }
        super::output::note("ringkeeper: interrupted; reporting and cleaning up. Interrupt again to stop at once");
        request_end();
    };
    (with_signal_handler(on_signal, work), first)
}

fn die_of(signal: c_int, unfinished_state: &str) {
    super::output::note(&format!("ringkeeper: interrupted; {unfinished_state}"));
    let _ = signal_hook::low_level::emulate_default_handler(signal);
}

fn with_signal_handler<T>(mut on_signal: impl FnMut(c_int) + Send, work: impl FnOnce() -> T) -> T {
    let _signal_guard = SignalGuard::all();
    with_ticks(4 * POLL_INTERVAL, &mut || take().into_iter().for_each(&mut on_signal), work)
}
