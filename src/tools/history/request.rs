//! Sends one history query to one admin port, and reads the answer as JSON or as a stream of binary records.

use std::io::{self, BufReader, ErrorKind, Read};
use std::time::Duration;

use ringkeeper_client::{Error, Options};
use ringkeeper_history::records::{CONTENT_TYPE, Record};
use ringkeeper_remote::codes::{self, Code, Coded};
use ringkeeper_remote::http::{self, Otherwise, Sender, Transfer};
use serde::de::DeserializeOwned;

use super::source::unreadable;
use crate::ensemble::AdminAddress;
use crate::error::{CommandError, Kind};

pub(super) type Answer<T> = Result<T, Coded<CommandError>>;

/// This is long because a server sends nothing while it computes a page of the answer.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) fn no_admin_port(why: &str) -> CommandError {
    let advice = "the history is at the admin port of a ringkeeper server: name one with --admin, or give --data-dir";
    Kind::Connection.because(why).hint(&format!("{advice}. {}", crate::OPEN_ADMIN_PORT)).with_code("RK8020")
}

/// Passes the records of a streamed answer to `on_record`, and returns the JSON in the final record.
pub(super) fn get<T: DeserializeOwned>(
    options: &Options,
    admin: &AdminAddress,
    route: &str,
    query: &[(&str, Option<String>)],
    on_record: &mut dyn FnMut(Record),
) -> Answer<T> {
    let pairs = query.iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
    let target = format!("{route}?{}", form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish());
    let no_history = || {
        unreadable(format!(
            "{admin} serves no history at {route}: it is probably Apache ZooKeeper; name another member with --admin"
        ))
    };
    let failed = |error| match error {
        Error::Login(why) => Kind::Denied.because(why),
        Error::Unreachable(why) => no_admin_port(&why.to_string()),
        error => unreadable(CommandError::from_server(error)),
    };
    let (address, interrupted) =
        (admin.to_string(), |why: io::Error| Kind::Connection.because(format!("{admin}: {why}")).with_code("RK8020"));
    // A quick request first detects a port that hangs or is not HTTP, without waiting for the long timeout.
    match http::request_as(Sender::Anonymous, options, &address, "GET", "/livez") {
        Ok(_) | Err(Coded { error: Error::Login(_), .. }) => {}
        Err(Coded { code: Code::NoSuchRoute, .. }) => return Err(no_history().into()),
        Err(Coded { error, .. }) => return Err(failed(error).into()),
    }
    let sender = Sender::User(Otherwise::Fail);
    let mut transfer = Transfer::get(sender, options, &address, &target, IDLE_TIMEOUT).map_err(failed)?;
    let head = transfer.head().map_err(interrupted)?;
    let (status, text, code) = match head.status {
        200 if head.header("content-type") == Some(CONTENT_TYPE) => {
            read_records(transfer, on_record).map_err(interrupted)?
        }
        200 => (200, io::read_to_string(transfer).map_err(interrupted)?, None),
        status => (status, transfer.refusal(&head), head.header(codes::HEADER).map(str::to_owned)),
    };
    let answer = match status {
        200 => serde_json::from_str(&text).map_err(|error| unreadable(format!("{admin}{route}: {error}"))),
        401 | 403 => Err(Kind::Denied.because(CommandError::from_server(&text).about(&admin.at))),
        404 => Err(no_history()),
        _ => Err(unreadable(CommandError::from_server(&text).about(&admin.at))),
    };
    answer.map_err(|error| Coded { code: Code::of(code.as_deref(), &text), error })
}

/// Reads length-prefixed records, and passes them to `on_record`. The last record, [`Record::End`], holds the real
/// result: a status, the JSON or error text, and an error code. Returns those three.
fn read_records(transfer: Transfer, on_record: &mut dyn FnMut(Record)) -> io::Result<(u16, String, Option<String>)> {
    let (mut body, mut bytes) = (BufReader::with_capacity(1 << 16, transfer), Vec::new());
    let mut read = |length: u32, bytes: &mut Vec<u8>| {
        bytes.clear();
        let is_complete = body.by_ref().take(length.into()).read_to_end(bytes)? == length as usize;
        is_complete.then_some(()).ok_or_else(|| io::Error::other("the connection ended in the middle of the answer"))
    };
    loop {
        read(4, &mut bytes)?;
        read(u32::from_be_bytes(*bytes.first_chunk().expect("four were read")), &mut bytes)?;
        match Record::decode(&bytes).map_err(|why| io::Error::new(ErrorKind::InvalidData, why.0))? {
            Record::End(status, text, code) => return Ok((status, text, code)),
            record => on_record(record),
        }
    }
}
