//! The caller's side of a session, and of a request that is on its way.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use ringkeeper_wire::base::ErrorCode;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::{Malformed, Reader, Writer};

use super::driver::{Driver, Shared};
use super::session::Request;
use super::{Error, Event, Options, State, Status, Watch, WatchType};

/// Requests that [`pipelined`] has on their way. A server takes 1,000 from all its clients together.
const WINDOW: usize = 128;
/// How long the end of a session waits for the server.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) type Decode<T> = fn(&mut Reader<'_>, &Options) -> Result<T, Malformed>;

/// A session. Dropping it closes the session.
pub struct Client {
    shared: Arc<Shared>,
}

impl Client {
    /// Waits for a session, at most `connect_timeout`. Fails at once if no server accepts a connection.
    pub fn connect(options: &Options) -> Result<Client, Error> {
        let mut driver = Driver::new(options, Box::new(drop))?;
        let link = driver.connect().map_err(|error| super::diagnosis::with_causes(error, options))?;
        Ok(Client { shared: driver.spawn(Some(link))? })
    }

    /// Looks for a server in the background, without end. `listener` is as in [`Client::listen`].
    pub fn start(options: &Options, listener: impl FnMut(Event) + Send + 'static) -> Result<Client, Error> {
        Ok(Client { shared: Driver::new(options, Box::new(listener))?.spawn(None)? })
    }

    /// From now on `listener` gets all events. It runs on the session's thread, so it must not wait for an answer.
    pub fn listen(&self, listener: impl FnMut(Event) + Send + 'static) {
        *self.shared.listener() = Box::new(listener);
    }

    pub fn options(&self) -> &Options {
        &self.shared.options
    }

    pub fn status(&self) -> Status {
        self.shared.session().status.clone()
    }

    /// The next connection will not have these watches. Returns those that the session had.
    pub fn forget_watches(&self, path: &str, which: WatchType) -> Vec<Watch> {
        self.shared.session().watches.remove(&self.options().server_path(path), which)
    }

    pub(super) fn submit<T>(
        &self,
        op: OpCode,
        watch: Option<(String, Watch)>,
        encode: impl FnOnce(&mut Writer<'_>),
        decode: Decode<T>,
    ) -> Pending<T> {
        self.submit_as((op, op.code()), watch, encode, decode)
    }

    /// A request with the number `code`, which the session treats like `op`.
    pub(super) fn submit_as<T>(
        &self,
        (op, code): (OpCode, i32),
        watch: Option<(String, Watch)>,
        encode: impl FnOnce(&mut Writer<'_>),
        decode: Decode<T>,
    ) -> Pending<T> {
        let ((answer, receiver), mut record) = (channel(), Vec::new());
        encode(&mut Writer(&mut record));
        self.shared.session().submit(Request {
            op,
            code,
            record,
            watch,
            answer,
            since: Instant::now(),
            is_repeated: false,
        });
        self.shared.wake();
        Pending { receiver, decode, shared: self.shared.clone() }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.listen(drop);
        if self.status().state != State::Connecting {
            self.submit(OpCode::CloseSession, None, |_| {}, |_, _| Ok(())).wait_for(CLOSE_TIMEOUT);
        }
        self.shared.session().end(Error::Expired);
        self.shared.wake();
    }
}

/// A request that is on its way. The server does a session's requests in the order in which they were made.
#[must_use = "the request may fail"]
pub struct Pending<T> {
    receiver: Receiver<Result<Vec<u8>, Error>>,
    decode: Decode<T>,
    shared: Arc<Shared>,
}

impl<T> Pending<T> {
    pub fn wait(self) -> Result<T, Error> {
        self.read(self.receiver.recv().unwrap_or(Err(Error::ConnectionLoss)))
    }

    /// As [`Pending::wait`], but a znode that does not exist is `None`.
    pub fn found(self) -> Result<Option<T>, Error> {
        match self.wait() {
            Err(Error::Refused(ErrorCode::NoNode)) => Ok(None),
            result => result.map(Some),
        }
    }

    /// `None` if the answer has not come in time. The answer is given once.
    pub fn wait_for(&self, timeout: Duration) -> Option<Result<T, Error>> {
        self.receiver.recv_timeout(timeout).ok().map(|answer| self.read(answer))
    }

    fn read(&self, answer: Result<Vec<u8>, Error>) -> Result<T, Error> {
        Ok((self.decode)(&mut Reader::new(&answer?), &self.shared.options)?)
    }
}

/// Reads ahead in an iterator that makes requests, so that many are in flight while the caller waits for the first.
pub fn pipelined<T>(requests: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
    let (mut requests, mut window) = (requests.fuse(), VecDeque::new());
    std::iter::from_fn(move || {
        if window.len() <= WINDOW / 2 {
            window.extend(requests.by_ref().take(WINDOW - window.len()));
        }
        window.pop_front()
    })
}
