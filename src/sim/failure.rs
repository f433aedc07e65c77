//! The error type of the simulator's checks: a description, and the numbers of the violated invariants.

use crate::run::Invariant;

/// A failed check. It deliberately lacks `Display`, so that no caller turns it into text and loses the invariants.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Failure {
    pub invariants: Vec<Invariant>,
    pub what: String,
}

/// Creates a `Failure` from an array of invariant numbers and `format!` arguments.
macro_rules! violation {
    ($invariants:expr, $($text:tt)+) => {
        $crate::failure::Failure::from(format!($($text)+)).breaks(&$invariants)
    };
}
pub(crate) use violation;

impl Failure {
    pub(crate) fn breaks(mut self, invariants: &[u8]) -> Failure {
        self.invariants.extend(invariants.iter().copied().map(Invariant));
        self
    }

    pub(crate) fn context(self, context: impl std::fmt::Display) -> Failure {
        Failure { what: format!("{context}: {}", self.what), ..self }
    }

    /// The description followed by the invariant numbers, which refer to `invariants.md`.
    pub(crate) fn report(&self) -> String {
        let numbers: Vec<String> = self.invariants.iter().map(|it| it.0.to_string()).collect();
        match &numbers[..] {
            [] => self.what.clone(),
            [one] => format!("{} (invariant {one})", self.what),
            _ => format!("{} (invariants {})", self.what, numbers.join(", ")),
        }
    }

    #[cfg(test)]
    pub(crate) fn is_of(&self, invariants: &[u8]) -> bool {
        self.invariants.iter().map(|it| &it.0).eq(invariants)
    }
}

impl From<String> for Failure {
    fn from(what: String) -> Failure {
        Failure { invariants: Vec::new(), what }
    }
}

impl From<&str> for Failure {
    fn from(what: &str) -> Failure {
        what.to_owned().into()
    }
}

#[test]
fn context_keeps_the_invariants_and_text_adds_none() {
    let failure = violation!([2], "/a (invariant {}) differs", 7).context("member 1").breaks(&[42]);
    assert!(failure.is_of(&[2, 42]));
    assert_eq!(failure.report(), "member 1: /a (invariant 7) differs (invariants 2, 42)");
}
