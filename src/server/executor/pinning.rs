//! Binds threads to their CPUs, and keeps them there. The kernel resets all masks when a cpuset changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use ringkeeper_sys::affinity;
use rustix::thread::{Pid, gettid};

struct Pinned {
    /// The CPUs that the thread should keep. `pin` stores the CPUs that the kernel granted, which may be fewer than it
    /// asked for.
    wanted: Vec<usize>,
    /// The thread's CPUs after the last check. It lacks some of `wanted` if the cpuset has shrunk since.
    last_mask: Vec<usize>,
}

/// By thread id.
static PINNED: Mutex<BTreeMap<i32, Pinned>> = Mutex::new(BTreeMap::new());

/// The role of the journal's thread. An executor's role is the name of its state machines.
pub(crate) const JOURNAL: &str = "journal";

/// The threads that have CPUs of their own, by role.
static ROLES: Mutex<BTreeMap<String, Pid>> = Mutex::new(BTreeMap::new());

/// Records the role of the calling thread, so that it can be moved later.
pub(crate) fn take_role(role: &str) {
    ROLES.lock().unwrap_or_else(PoisonError::into_inner).insert(role.to_owned(), gettid());
}

fn thread_of(role: &str) -> Option<Pid> {
    ROLES.lock().unwrap_or_else(PoisonError::into_inner).get(role).copied()
}

/// Changes the name that `top` shows for a thread.
pub(crate) fn rename(role: &str, name: &str) {
    if let Some(thread) = thread_of(role) {
        let _ = std::fs::write(format!("/proc/self/task/{}/comm", thread.as_raw_pid()), name);
    }
}

/// The ids of this process's threads. `None` if /proc is missing, or belongs to another PID namespace.
fn all_threads() -> Option<BTreeSet<i32>> {
    let tasks = std::fs::read_dir("/proc/self/task").ok()?;
    let threads = BTreeSet::from_iter(tasks.filter_map(|task| task.ok()?.file_name().to_str()?.parse::<i32>().ok()));
    threads.contains(&gettid().as_raw_pid()).then_some(threads)
}

/// Binds the thread of each role to its CPUs, and all other threads to the `background` CPUs.
pub(crate) fn pin_all(roles: impl Iterator<Item = (String, Vec<usize>)>, background: &[usize]) {
    let mut others = all_threads().unwrap_or_default();
    PINNED.lock().unwrap_or_else(PoisonError::into_inner).clear();
    for (thread, cpus) in roles.filter_map(|(role, cpus)| Some((thread_of(&role)?, cpus))) {
        others.remove(&thread.as_raw_pid());
        pin(Some(thread), &cpus);
    }
    // A thread may have ended meanwhile, and the kernel does not let its ring workers be bound. `restore` records the
    // others.
    others.into_iter().for_each(|id| _ = affinity::bind(Pid::from_raw(id), background));
}

/// Lets every thread run on all CPUs of `mask`.
pub(crate) fn unpin_all(mask: &[usize]) {
    let pinned = std::mem::take(&mut *PINNED.lock().unwrap_or_else(PoisonError::into_inner));
    let threads = all_threads().unwrap_or_else(|| pinned.into_keys().collect());
    threads.into_iter().for_each(|id| _ = affinity::bind(Pid::from_raw(id), mask));
}

/// Binds a thread to these CPUs, or warns. `None` is the calling thread.
pub(crate) fn pin(thread: Option<Pid>, cpus: &[usize]) {
    let mut pinned = PINNED.lock().unwrap_or_else(PoisonError::into_inner);
    match affinity::bind(thread, cpus).and_then(|()| affinity::mask_of(thread)) {
        Ok(last_mask) => {
            _ = pinned
                .insert(thread.unwrap_or_else(gettid).as_raw_pid(), Pinned { wanted: last_mask.clone(), last_mask })
        }
        Err(error) => tracing::warn!(code = "RK1301", ?cpus, %error, "a thread could not be bound to its CPUs"),
    }
}

/// Pins threads again whose CPU mask has changed. Threads that inherited the `background` CPUs are kept on them.
pub(crate) fn restore(background: &[usize]) {
    let mut pinned = PINNED.lock().unwrap_or_else(PoisonError::into_inner);
    let Some(threads) = all_threads() else { return };
    pinned.retain(|id, _| threads.contains(id));
    let (mut reset_count, mut lost_cpus) = (0, BTreeSet::<usize>::new());
    let mut unknown = Vec::new();
    for id in threads {
        let thread = Pid::from_raw(id);
        let Ok(mask) = affinity::mask_of(thread) else { continue };
        match pinned.get_mut(&id) {
            None if mask == background => _ = pinned.insert(id, Pinned { wanted: mask.clone(), last_mask: mask }),
            None => unknown.push((id, mask)),
            Some(it) if mask != it.wanted => {
                reset_count += usize::from(mask != it.last_mask);
                it.last_mask =
                    affinity::bind(thread, &it.wanted).and_then(|()| affinity::mask_of(thread)).unwrap_or(mask);
                lost_cpus.extend(it.wanted.iter().filter(|cpu| !it.last_mask.contains(cpu)));
            }
            Some(_) => {}
        }
    }
    // An unknown thread may have inherited the background CPUs, and lost them before any check saw it. So if other
    // threads were reset, bind the unknown threads to the background CPUs.
    for (id, mask) in unknown.into_iter().filter(|_| reset_count > 0 && !background.is_empty()) {
        let thread = Pid::from_raw(id);
        let last_mask = affinity::bind(thread, background).and_then(|()| affinity::mask_of(thread)).unwrap_or(mask);
        pinned.insert(id, Pinned { wanted: background.to_vec(), last_mask });
    }
    if reset_count > 0 && lost_cpus.is_empty() {
        tracing::info!(threads = reset_count, "the CPU affinity of some threads was reset; they are pinned again");
    } else if reset_count > 0 {
        tracing::warn!(code = "RK1301", cpus = ?lost_cpus, "these CPUs were taken away from the process; its threads now \
        use the remaining CPUs");
    }
}
