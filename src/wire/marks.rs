//! Lets tests observe and disable rare branches. A branch is marked like this: `if is_stale && mark("its name") { ..
//! }`. The mark comes last, so it is reached only when the rest of the condition holds.
//!
//! In a release every mark is the constant `true`. With the feature `testing`, a thread records the marks that it
//! reaches, and can switch one branch off: a scenario thereby shows that it fails without that branch.

/// Whether the branch of this name is taken.
#[cfg(not(feature = "testing"))]
#[inline(always)]
#[must_use]
pub const fn mark(_name: &'static str) -> bool {
    true
}

#[cfg(feature = "testing")]
pub use recorded::{is_reached, mark, record, switch_off, switch_on};

#[cfg(feature = "testing")]
mod recorded {
    use std::cell::RefCell;
    use std::collections::BTreeSet;

    thread_local! {
        static REACHED: RefCell<BTreeSet<&'static str>> = const { RefCell::new(BTreeSet::new()) };
        static OFF: RefCell<Vec<&'static str>> = const { RefCell::new(Vec::new()) };
    }

    /// Whether the branch of this name is taken.
    #[cold]
    #[must_use]
    pub fn mark(name: &'static str) -> bool {
        REACHED.with_borrow_mut(|reached| reached.insert(name));
        !OFF.with_borrow(|off| off.contains(&name))
    }

    /// Disables this branch for the rest of the current [`record`] call, to simulate members that lack it.
    pub fn switch_off(name: &'static str) {
        OFF.with_borrow_mut(|off| off.push(name));
    }

    /// Undoes [`switch_off`].
    pub fn switch_on(name: &'static str) {
        OFF.with_borrow_mut(|off| off.retain(|it| *it != name));
    }

    pub fn is_reached(name: &str) -> bool {
        REACHED.with_borrow(|reached| reached.contains(name))
    }

    /// Calls `run` with the branch named `off` disabled. Returns its result, and the marks that it reached.
    pub fn record<T>(off: Option<&'static str>, run: impl FnOnce() -> T) -> (T, BTreeSet<&'static str>) {
        REACHED.take();
        OFF.set(Vec::from_iter(off));
        let result = run();
        OFF.take();
        (result, REACHED.take())
    }
}
