//! The handles that a caller holds: [`Client`] for a session, and [`Pending`] for a request in flight.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ringkeeper_wire::base::ErrorCode;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::{Malformed, Reader, Writer};

use super::answer::{self, Answer, Slot};
use super::clock::Instant;
use super::driver::{Driver, Shared};
use super::listener::Task;
use super::session::Request;
use super::{Error, Event, Options, Status, Watch, WatchType};

/// How many requests [`pipelined`] keeps in flight.
const IN_FLIGHT: usize = 128;
/// The most that [`pipelined_small`] keeps in flight. Apache stops reading at 1,000 from all its clients together.
const SMALL_IN_FLIGHT_MAX: usize = 900;
/// Most reads fit into a record of this size.
const RECORD_BYTES: usize = 96;
/// How long dropping a client waits for the server to close the session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The error for a malformed path. A server returns the same error for a write.
pub(super) const BAD_PATH: Error = Error::Refused(ErrorCode::BadArguments);

pub(super) type Decode<T> = fn(&mut Reader<'_>, &Options) -> Result<T, Malformed>;

/// A session. Dropping it closes the session. Threads can share it in an [`Arc`].
///
/// A request whose path is relative, or has an empty component, fails with `BadArguments` and is not sent.
pub struct Client {
    shared: Arc<Shared>,
}

impl Client {
    /// Waits for a session, at most `connect_timeout`. Fails at once if no server accepts a connection.
    /// The servers, and the addresses of each name, are tried in random order. That spreads a fleet of clients over them.
    pub fn connect(options: &Options) -> Result<Client, Error> {
        Client::connect_to(Some(ringkeeper_sys::random::seed()), options)
    }

    /// As [`Client::connect`], but tries the servers in the order of [`Options::servers`].
    pub fn connect_in_order(options: &Options) -> Result<Client, Error> {
        Client::connect_to(None, options)
    }

    fn connect_to(seed: Option<u64>, options: &Options) -> Result<Client, Error> {
        let mut driver = Driver::new(options, seed, Box::new(drop))?;
        let link = driver.connect()?;
        Ok(Client { shared: driver.spawn(Some(link))? })
    }

    /// Returns at once, and keeps trying to connect in the background. `listener` is as in [`Client::listen`].
    pub fn start(options: &Options, listener: impl FnMut(Event) + Send + 'static) -> Result<Client, Error> {
        Ok(Client {
            shared: Driver::new(options, Some(ringkeeper_sys::random::seed()), Box::new(listener))?.spawn(None)?,
        })
    }

    /// From now on `listener` gets all events, in order, on a thread of its own. It may block, and may call the client:
    /// give it a [`Weak`](std::sync::Weak), or the client is never dropped. Events queue in memory while it is busy.
    ///
    /// Events and replies keep their order: a thread that waits for a reply gets it only after the listener has handled
    /// the events that arrived earlier. The reply is not held back any longer if:
    /// - the listener is more than half a second behind, or
    /// - the timeout of [`Pending::wait_for`] is up.
    ///
    /// Events that are already queued still go to the old listener after it is replaced, or after the client is
    /// dropped.
    pub fn listen(&self, listener: impl FnMut(Event) + Send + 'static) {
        self.shared.events.push(Task::Replace(Box::new(listener)));
        self.shared.events.wait_for_listener(Duration::MAX);
    }

    pub fn options(&self) -> &Options {
        &self.shared.options
    }

    pub fn status(&self) -> Status {
        // If this process was paused, the background thread may not have noticed yet that the last reply is too old. So
        // recompute the state here, or a stale `Connected` could be returned.
        self.shared.update(|session| {
            session.refresh_state(Instant::now());
            session.status.clone()
        })
    }

    /// Lets requests wait until `make` returns, so that they can be sent together. That saves system calls on both sides.
    /// The requests of other threads may wait too. `make` must be short, and must not wait for a reply.
    pub fn batch<T>(&self, make: impl FnOnce() -> T) -> T {
        struct Batch<'a>(&'a Shared);
        impl Drop for Batch<'_> {
            fn drop(&mut self) {
                self.0.session().open_batches -= 1;
                self.0.wake();
            }
        }
        self.shared.session().open_batches += 1;
        let _batch = Batch(&self.shared);
        make()
    }

    /// Removes watches on the client's side only, so that a reconnect does not set them again. Returns the removed
    /// watches.
    pub fn forget_watches(&self, path: &str, which: WatchType) -> Vec<Watch> {
        let Some(path) = self.options().checked_server_path(path, false) else { return Vec::new() };
        self.shared.session().watches.remove(&path, which)
    }

    /// Makes a request with the server's form of `path`, if that path is well-formed.
    pub(super) fn with_server_path<T>(&self, path: &str, request: impl FnOnce(&str) -> Pending<T>) -> Pending<T> {
        match self.options().checked_server_path(path, false) {
            Some(server_path) => request(&server_path),
            None => self.bad_path_reply(),
        }
    }

    pub(super) fn bad_path_reply<T>(&self) -> Pending<T> {
        self.ready_reply(Err(BAD_PATH), |_, _| Err(Malformed("a reply to no request")))
    }

    /// A request that is answered without a server.
    pub(super) fn ready_reply<T>(&self, result: Answer, decode: Decode<T>) -> Pending<T> {
        let slot = Arc::<Slot>::default();
        answer::deliver([(slot.clone(), result)]);
        Pending { slot, decode, shared: self.shared.clone() }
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

    /// Queues a request whose opcode on the wire is `code`. For a protocol extension, `op` is the most similar standard
    /// operation. It decides, for example, whether the request is retried after a lost connection.
    pub(super) fn submit_as<T>(
        &self,
        (op, code): (OpCode, i32),
        watch: Option<(String, Watch)>,
        encode: impl FnOnce(&mut Writer<'_>),
        decode: Decode<T>,
    ) -> Pending<T> {
        let (slot, mut record) = (Arc::<Slot>::default(), Vec::with_capacity(RECORD_BYTES));
        encode(&mut Writer(&mut record));
        let request =
            Request { op, code, record, watch, slot: slot.clone(), queued_at: Instant::now(), is_retry: false };
        if self.shared.update(|session| session.submit(request)) {
            self.shared.wake();
        }
        Pending { slot, decode, shared: self.shared.clone() }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Client").field(&self.status()).finish()
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // Replace the listener with a no-op, so that the user does not see the close as an expiry.
        self.listen(drop);
        self.shared.events.close();
        if self.shared.session().has_connection() {
            self.submit(OpCode::CloseSession, None, |_| {}, |_, _| Ok(())).wait_for(CLOSE_TIMEOUT);
        }
        self.shared.update(|session| session.end(Error::Expired));
        self.shared.wake();
    }
}

/// A request in flight. The server executes a session's requests in the order in which they were made.
#[must_use = "the request may fail"]
pub struct Pending<T> {
    slot: Arc<Slot>,
    decode: Decode<T>,
    shared: Arc<Shared>,
}

impl<T> Pending<T> {
    /// Waits for the reply, and for the listener to handle the events that came before it.
    pub fn wait(self) -> Result<T, Error> {
        let answer = self.slot.take(Duration::MAX).unwrap_or(Err(Error::ConnectionLoss));
        self.shared.events.wait_for_listener(Duration::MAX);
        self.read(answer)
    }

    /// As [`Pending::wait`], but a znode that does not exist is `None`.
    pub fn found(self) -> Result<Option<T>, Error> {
        match self.wait() {
            Err(Error::Refused(ErrorCode::NoNode)) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Like [`Pending::wait`], but returns `None` if no reply arrives within `timeout`. It can then be called again.
    /// Once it has returned the reply, further calls return `None`.
    pub fn wait_for(&self, timeout: Duration) -> Option<Result<T, Error>> {
        let began = Instant::now();
        let answer = self.slot.take(timeout)?;
        self.shared.events.wait_for_listener(timeout.saturating_sub(began.elapsed()));
        Some(self.read(answer))
    }

    fn read(&self, answer: Answer) -> Result<T, Error> {
        Ok((self.decode)(&mut Reader::new(&answer?), &self.shared.options)?)
    }
}

/// Reads ahead in an iterator that makes requests, so that many are in flight while the caller waits for the first.
pub fn pipelined<T>(requests: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
    read_ahead(requests, IN_FLIGHT)
}

/// As [`pipelined`], for requests and replies that are small, such as stats. A long series gets more requests in flight.
pub fn pipelined_small<T>(requests: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
    read_ahead(requests, SMALL_IN_FLIGHT_MAX)
}

/// The window grows only with the requests that the caller has taken, so that few writes follow an early failure.
fn read_ahead<T>(requests: impl Iterator<Item = T>, most: usize) -> impl Iterator<Item = T> {
    let (mut requests, mut window, mut taken) = (requests.fuse(), VecDeque::new(), 0);
    std::iter::from_fn(move || {
        let size = taken.clamp(IN_FLIGHT, most);
        if window.len() <= size / 2 {
            window.extend(requests.by_ref().take(size - window.len()));
        }
        taken += 1;
        window.pop_front()
    })
}
