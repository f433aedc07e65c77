//! Sends four-letter words to a server, and parses the answers. No session is needed.

use ringkeeper_wire::base::{PeerAddress, Zxid};

use super::{Error, Options, dial};

/// The answer of `server` to `word`, within `connect_timeout`. A word that the server does not allow is an
/// [`Error::Protocol`].
pub fn ask(options: &Options, server: &PeerAddress, word: &str) -> Result<String, Error> {
    let text = dial::exchange(options, server, word)?;
    if text.starts_with(&format!("{word} is not executed")) {
        return Err(Error::Protocol(format!("{server} does not allow `{word}`; add it to 4lw.commands.whitelist")));
    }
    Ok(text)
}

/// The value of a line `name: value` (srvr), `name<TAB>value` (mntr) or `name=value` (conf).
pub fn field<'a>(answer: &'a str, name: &str) -> Option<&'a str> {
    answer.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix([':', '\t', '='])).map(str::trim)
}

/// A server's state, by its answer to `srvr`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The server gave no usable answer, for this reason.
    Silent(String),
    /// The server runs, and is looking for a leader or catching up.
    NotServing,
    Serving {
        mode: String,
        zxid: Zxid,
    },
}

impl Answer {
    /// Parses the answer of the server at `address` to `srvr`.
    pub fn of(address: &PeerAddress, response: Result<String, Error>) -> Answer {
        let text = match response {
            Ok(text) => text,
            Err(error) => return Answer::Silent(error.to_string()),
        };
        // A `Trouble` line reports a fault of the server itself, so the rest of its answer is not relied on.
        if let Some(trouble) = field(&text, "Trouble") {
            return Answer::Silent(trouble.to_owned());
        }
        let zxid = field(&text, "Zxid").and_then(|zxid| i64::from_str_radix(zxid.strip_prefix("0x")?, 16).ok());
        match field(&text, "Mode").zip(zxid) {
            Some((mode, zxid)) if mode != "read-only" => Answer::Serving { mode: mode.into(), zxid: Zxid(zxid) },
            None if !text.contains("not currently serving") => {
                Answer::Silent(format!("{address} sent no valid answer to `srvr`"))
            }
            _ => Answer::NotServing,
        }
    }
}

/// Calls `ask` for all items in parallel, so that the timeouts of unreachable servers do not add up.
pub fn at_once<T: Sync, A: Send, All: FromIterator<A>>(items: &[T], ask: impl Fn(&T) -> A + Sync) -> All {
    let ask = &ask;
    std::thread::scope(|scope| {
        let start = |item| std::thread::Builder::new().spawn_scoped(scope, move || ask(item)).map_err(|_| item);
        let threads: Vec<_> = items.iter().map(start).collect();
        // An item that gets no thread is handled on this one.
        threads
            .into_iter()
            .map(|it| it.map_or_else(ask, |thread| thread.join().expect("asking does not panic")))
            .collect()
    })
}
