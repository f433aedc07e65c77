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
    let Ok(tasks) = std::fs::read_dir("/proc/self/task") else { return };
    let threads = BTreeSet::from_iter(tasks.filter_map(|task| task.ok()?.file_name().to_str()?.parse::<i32>().ok()));
    // If this thread is not listed, /proc belongs to another PID namespace, and its ids are useless here.
    if !threads.contains(&gettid().as_raw_pid()) {
        return;
    }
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
