//! The stable error codes that an admin port sends with its error messages.
//!
//! Commands act on the code and only print the message, so that messages can be reworded.

use ringkeeper_wire::phrases::{ASK_THE_LEADER, NO_LEADER, NOT_RESTORED, RATE_LIMITED, SWITCHED_OFF};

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

/// Each code, its name, and a message fragment that identifies it. The fragment is for servers that send no code:
/// Apache ZooKeeper, and ringkeeper before 0.6.0.
/// The first match wins, so the messages that quote a cause or a path come first.
const CODES: [(Code, &str, &str); 9] = [
    (Code::NotRestored, "not_restored", NOT_RESTORED),
    (Code::HiddenByAcl, "hidden_by_acl", "an ACL of then"),
    (Code::Forgotten, "forgotten", "historyForget [RK2130]"),
    (Code::NoSuchRoute, "no_such_route", "no such path;"),
    (Code::UnknownCommand, "unknown_command", "Unknown command"),
    (Code::NotLeader, "not_leader", ASK_THE_LEADER),
    (Code::NoLeader, "no_leader", NO_LEADER),
    (Code::RateLimited, "rate_limited", RATE_LIMITED),
    (Code::SwitchedOff, "switched_off", SWITCHED_OFF),
];

impl Code {
    pub fn name(self) -> &'static str {
        CODES.iter().find(|(code, ..)| *code == self).map_or("other", |(_, name, _)| name)
    }

    /// The code that the server has `sent`. The message is read only if it has sent none.
    pub fn of(sent: Option<&str>, message: &str) -> Code {
        let found = match sent {
            Some(sent) => CODES.iter().find(|(_, name, _)| *name == sent),
            None => CODES.iter().find(|(_, _, words)| message.contains(words)),
        };
        found.map_or(Code::Other, |(code, ..)| *code)
    }
}

/// An error, and the server's code for it.
#[derive(Debug)]
pub struct Coded<E> {
    pub code: Code,
    pub error: E,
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
        for (code, _, words) in CODES {
            assert_eq!(Code::of(Some(code.name()), "reworded"), code);
            assert_eq!(Code::of(None, words), code);
            assert_eq!(Code::of(Some("other"), words), Code::Other);
            assert_eq!(Code::of(Some("of_a_later_release"), words), Code::Other);
        }
    }
}
