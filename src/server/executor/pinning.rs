//! Binds threads to their CPUs, and keeps them there. The kernel resets all masks when a cpuset changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use ringkeeper_sys::affinity;
use rustix::thread::{Pid, gettid};

struct Pinned {
    wanted: Vec<usize>,
    /// At the last look. A cpuset may allow less than is wanted.
    had: Vec<usize>,
}

/// By thread id.
static PINNED: Mutex<BTreeMap<i32, Pinned>> = Mutex::new(BTreeMap::new());

/// Binds a thread to these CPUs, or warns. `None` is the calling thread.
pub fn pin(thread: Option<Pid>, cpus: &[usize]) {
    let mut pinned = PINNED.lock().unwrap_or_else(PoisonError::into_inner);
    match affinity::bind(thread, cpus).and_then(|()| affinity::mask_of(thread)) {
        Ok(had) => _ = pinned.insert(thread.unwrap_or_else(gettid).as_raw_pid(), Pinned { wanted: had.clone(), had }),
        Err(error) => tracing::warn!(code = "RK1301", ?cpus, %error, "a thread could not be bound to its CPUs"),
    }
}

/// Binds the threads again that have lost their CPUs. A thread that has inherited `background` is kept there.
pub fn restore(background: &[usize]) {
    let mut pinned = PINNED.lock().unwrap_or_else(PoisonError::into_inner);
    let Ok(tasks) = std::fs::read_dir("/proc/self/task") else { return };
    let threads = BTreeSet::from_iter(tasks.filter_map(|task| task.ok()?.file_name().to_str()?.parse::<i32>().ok()));
    // A /proc of another namespace has other ids.
    if !threads.contains(&gettid().as_raw_pid()) {
        return;
    }
    pinned.retain(|id, _| threads.contains(id));
    let (mut moved, mut lost) = (0, BTreeSet::<usize>::new());
    let mut unknown = Vec::new();
    for id in threads {
        let thread = Pid::from_raw(id);
        let Ok(has) = affinity::mask_of(thread) else { continue };
        match pinned.get_mut(&id) {
            None if has == background => _ = pinned.insert(id, Pinned { wanted: has.clone(), had: has }),
            None => unknown.push((id, has)),
            Some(it) if has != it.wanted => {
                moved += usize::from(has != it.had);
                it.had = affinity::bind(thread, &it.wanted).and_then(|()| affinity::mask_of(thread)).unwrap_or(has);
                lost.extend(it.wanted.iter().filter(|cpu| !it.had.contains(cpu)));
            }
            Some(_) => {}
        }
    }
    // These were too young to have been seen on the background CPUs.
    for (id, has) in unknown.into_iter().filter(|_| moved > 0 && !background.is_empty()) {
        let thread = Pid::from_raw(id);
        let had = affinity::bind(thread, background).and_then(|()| affinity::mask_of(thread)).unwrap_or(has);
        pinned.insert(id, Pinned { wanted: background.to_vec(), had });
    }
    if moved > 0 && lost.is_empty() {
        tracing::info!(threads = moved, "threads had lost their CPUs, and are bound to them again");
    } else if moved > 0 {
        tracing::warn!(code = "RK1301", cpus = ?lost, "these CPUs were taken away: their threads use the remaining ones");
    }
}
