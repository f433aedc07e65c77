//! The priority of threads whose work no client waits for.

/// Not `SCHED_IDLE`: beside a busy executor such a thread hardly runs, and keeps its memory and locks meanwhile.
const NICE: i32 = 10;

/// Other threads get more of a CPU that they share with the calling one. It cannot be taken back, so the thread must
/// not be one of a pool. If it fails, the thread only takes more of that CPU.
pub fn lower() {
    let _ = rustix::process::setpriority_process(None, NICE);
}
