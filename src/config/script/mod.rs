//! Follows a shell script as bash would, as far as its variables go. No program is started.
//!
//! ```text
//! syntax.rs   text -> commands        run.rs    commands -> variables        words.rs   expansion, patterns, tests
//! ```
//!
//! What only a program could tell is a [`Doubt`]. In a value it leaves a mark, so that the caller can judge whether it matters. In a
//! condition it makes two courses, and the script is followed once for each.

mod run;
mod syntax;
#[cfg(test)]
mod tests;
mod words;

use std::collections::BTreeMap;
use std::path::PathBuf;

use run::Run;

use super::{Outside, Place};

/// More courses are not followed.
const COURSES_MAX: usize = 512;

/// Marks are characters for private use, from these on. The rest of the number is an index of [`Followed::doubts`].
const UNKNOWN: u32 = 0xf_0000;
const UNSET: u32 = 0x10_0000;
const DOUBTS_MAX: usize = 0xfff0;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Doubt {
    pub place: Place,
    /// What cannot be told; or the name of a variable that is not set. It has no value in it, which may be a secret.
    pub what: String,
}

/// What a character of a value stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mark {
    /// Any text.
    Unknown(usize),
    /// No text.
    Unset(usize),
}

impl Mark {
    pub fn of(c: char) -> Option<Mark> {
        let unset = u32::from(c).checked_sub(UNSET).map(|index| Mark::Unset(index as usize));
        unset.or(u32::from(c).checked_sub(UNKNOWN).map(|index| Mark::Unknown(index as usize)))
    }

    fn text(self) -> String {
        let number = match self {
            Mark::Unknown(index) => UNKNOWN + index as u32,
            Mark::Unset(index) => UNSET + index as u32,
        };
        char::from_u32(number).into_iter().collect()
    }
}

/// A value without its marks.
pub fn plain(value: &str) -> String {
    value.chars().filter(|c| Mark::of(*c).is_none()).collect()
}

/// The first part of a value that is not known: its offset and its doubt.
pub fn unknown(value: &str) -> Option<(usize, usize)> {
    value
        .char_indices()
        .find_map(|(at, c)| if let Mark::Unknown(doubt) = Mark::of(c)? { Some((at, doubt)) } else { None })
}

/// The value of a variable, `None` if it was unset, and where that was done.
pub type Assigned = (Option<String>, Place);

/// One way through the scripts.
#[derive(Clone, Default, Debug)]
pub struct Course {
    pub variables: BTreeMap<String, Assigned>,
    /// The conditions that could not be told, and what they were taken for.
    pub guesses: Vec<(usize, bool)>,
    /// Commands that may have set any variable.
    pub opaque: Vec<usize>,
    has_exited: bool,
}

#[derive(Default, Debug)]
pub struct Followed {
    /// Never empty.
    pub courses: Vec<Course>,
    pub doubts: Vec<Doubt>,
    /// What bash would complain of, or read in another way.
    pub remarks: Vec<Doubt>,
}

/// Sources those of `files` that exist. `given` are variables beside those of the environment, and win over them.
pub fn follow(files: &[PathBuf], given: &[(&str, String)], outside: &dyn Outside) -> Followed {
    let mut run = Run::new(given, outside);
    let (mut courses, mut guesses) = (Vec::new(), Vec::new());
    loop {
        let mut course = run.once(files, guesses);
        // Depth first: the last guess that was "no" becomes "yes".
        guesses = course.guesses.iter().map(|(_, is_so)| *is_so).collect();
        while guesses.pop_if(|is_so| *is_so).is_some() {}
        let is_last = guesses.last_mut().map(|is_so| *is_so = true).is_none();
        let is_too_many = !is_last && courses.len() + 1 == COURSES_MAX;
        course.opaque.extend(course.guesses.first().filter(|_| is_too_many).map(|(doubt, _)| *doubt));
        courses.push(course);
        if is_last || is_too_many {
            break;
        }
    }
    // Behind an `exit` no server would have started.
    if courses.iter().any(|course| !course.has_exited) {
        courses.retain(|course| !course.has_exited || !course.opaque.is_empty());
    }
    Followed { courses, ..run.followed }
}
