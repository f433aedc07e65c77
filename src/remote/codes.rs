//! The stable error codes that an admin port sends with its error messages.
//!
//! Commands act on the code and only print the message, so that messages can be reworded.

/// The code is in a header, because the bodies of the AdminServer's commands must equal Apache's.
pub const HEADER: &str = "ringkeeper-code";

/// deploy/manual/http.md explains each code.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Code {
    NotRestored,
    HiddenByAcl,
    Forgotten,
    NoSuchRoute,
    UnknownCommand,
    NotLeader,
    NoLeader,
    RateLimited,
    SwitchedOff,
    /// Any other error, including a code that only a later release knows.
    Other,
}

const NAMES: [(Code, &str); 9] = [
    (Code::NotRestored, "not_restored"),
    (Code::HiddenByAcl, "hidden_by_acl"),
    (Code::Forgotten, "forgotten"),
    (Code::NoSuchRoute, "no_such_route"),
    (Code::UnknownCommand, "unknown_command"),
    (Code::NotLeader, "not_leader"),
    (Code::NoLeader, "no_leader"),
    (Code::RateLimited, "rate_limited"),
    (Code::SwitchedOff, "switched_off"),
];

/// Apache ZooKeeper sends no code, so only these words show that it lacks a command.
const APACHE_UNKNOWN_COMMAND: &str = "Unknown command";

impl Code {
    pub fn name(self) -> &'static str {
        NAMES.iter().find(|(code, _)| *code == self).map_or("other", |(_, name)| name)
    }

    /// The code that the server has `sent`. The message is read only if it has sent none.
    pub fn of(sent: Option<&str>, message: &str) -> Code {
        match sent {
            Some(sent) => NAMES.iter().find(|(_, name)| *name == sent).map_or(Code::Other, |(code, _)| *code),
            None if message.contains(APACHE_UNKNOWN_COMMAND) => Code::UnknownCommand,
            None => Code::Other,
        }
    }
}

/// An error, and the server's code for it.
#[derive(Debug)]
pub struct Coded<E> {
    pub code: Code,
    pub error: E,
}

impl<E> Coded<E> {
    pub fn map<T>(self, convert: impl FnOnce(E) -> T) -> Coded<T> {
        Coded { code: self.code, error: convert(self.error) }
    }
}

impl<E> From<E> for Coded<E> {
    fn from(error: E) -> Coded<E> {
        Coded { code: Code::Other, error }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_counts_only_without_a_code() {
        for (code, name) in NAMES {
            assert_eq!(Code::of(Some(name), "reworded"), code);
            assert_eq!(code.name(), name);
        }
        let words = "Unknown command: snapshot";
        assert_eq!(Code::of(None, words), Code::UnknownCommand);
        assert_eq!(Code::of(None, "this server has no leader"), Code::Other);
        assert_eq!(Code::of(Some("other"), words), Code::Other);
        assert_eq!(Code::of(Some("of_a_later_release"), words), Code::Other);
    }
}
