//! Four-letter words: questions to one server, without a session.

use std::io::{ErrorKind, Read, Write};
use std::time::Instant;

use super::{Error, Options, dial};
use crate::base::PeerAddress;

/// The answer of `server` to `word`, within `connect_timeout`. A word that the server does not allow is an
/// [`Error::Protocol`].
pub fn ask(options: &Options, server: &PeerAddress, word: &str) -> Result<String, Error> {
    let failed = |why: &dyn std::fmt::Display| Error::Unreachable(format!("{server} does not answer `{word}`: {why}"));
    let deadline = Instant::now() + options.connect_timeout;
    let mut stream = dial::open(options, server, options.connect_timeout).map_err(Error::Unreachable)?;
    stream.write_all(word.as_bytes()).map_err(|error| failed(&error))?;
    let (mut answer, mut piece) = (Vec::new(), [0; 16 << 10]);
    loop {
        match stream.read(&mut piece) {
            Ok(0) => break,
            Ok(count) => answer.extend_from_slice(&piece[..count]),
            Err(error) if error.kind() == ErrorKind::ConnectionReset && !answer.is_empty() => break,
            Err(error) => return Err(failed(&dial::explain(&error))),
        }
        if answer.len() > dial::ANSWER_BYTES_MAX || Instant::now() > deadline {
            return Err(failed(&"the answer does not end"));
        }
    }
    let text = String::from_utf8_lossy(&answer).into_owned();
    if text.starts_with(&format!("{word} is not executed")) {
        return Err(Error::Protocol(format!("{server} does not allow `{word}`; add it to 4lw.commands.whitelist")));
    }
    Ok(text)
}

/// The value of a line `name: value` (srvr), `name<TAB>value` (mntr) or `name=value` (conf).
pub fn field<'a>(answer: &'a str, name: &str) -> Option<&'a str> {
    answer.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix([':', '\t', '='])).map(str::trim)
}
