//! Drives one HTTP connection of the `hyper` library on the calling thread, without an async runtime.

use std::convert::Infallible;
use std::error::Error;
use std::io::{self, ErrorKind, Read, Write};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use hyper::body::{Body, Bytes, Frame};
use hyper::client::conn::http1::{Builder, Connection, SendRequest};
use hyper::rt::ReadBufCursor;
use mio::{Events, Interest, Token};

use ringkeeper_client::Stream;

pub(super) struct Link {
    /// The future that does hyper's socket I/O. `None` once the connection has ended.
    connection: Option<Connection<Socket, Upload>>,
    poller: mio::Poll,
    /// How long the server may be silent.
    idle_timeout: Duration,
    /// When the whole request must be finished, even if data keeps arriving.
    pub deadline: Option<Instant>,
}

impl Link {
    pub(super) fn open(mut stream: Stream, idle_timeout: Duration) -> io::Result<(Link, SendRequest<Upload>)> {
        let mut link = Link { connection: None, poller: mio::Poll::new()?, idle_timeout, deadline: None };
        stream.register(link.poller.registry(), Token(0))?;
        stream.reregister(link.poller.registry(), Token(0), Interest::READABLE | Interest::WRITABLE)?;
        // A proxy may add many headers, and invalid ones.
        let mut builder = Builder::new();
        builder.ignore_invalid_headers_in_responses(true).max_headers(1024).title_case_headers(true);
        let mut handshake = pin!(builder.handshake(Socket(stream)));
        let (sender, connection) = link.wait(|cx| handshake.as_mut().poll(cx))?.map_err(io_error)?;
        Ok((Link { connection: Some(connection), ..link }, sender))
    }

    /// Blocks until `poll` is ready, and drives the connection meanwhile.
    ///
    /// [`Socket`] and [`Upload`] return `Pending` without storing a waker. That is safe because this loop polls the
    /// connection anyway: at the start of each call, and after each socket event.
    pub(super) fn wait<T>(&mut self, mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>) -> io::Result<T> {
        let (woken, mut events) = (Arc::new(WakeFlag::default()), Events::with_capacity(1));
        let waker = Waker::from(woken.clone());
        let cx = &mut Context::from_waker(&waker);
        loop {
            self.connection.take_if(|it| Pin::new(it).poll(cx).is_ready());
            if let Poll::Ready(done) = poll(cx) {
                return Ok(done);
            }
            if self.deadline.is_some_and(|end| Instant::now() > end) {
                return Err(io::Error::other("the answer takes too long"));
            }
            if woken.take() {
                continue;
            }
            match self.poller.poll(&mut events, Some(self.idle_timeout)) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                Ok(()) if events.is_empty() => {
                    let why = format!("the server has been silent for {} s", self.idle_timeout.as_secs());
                    return Err(io::Error::new(ErrorKind::TimedOut, why));
                }
                _ => {}
            }
        }
    }
}

/// The socket's error, or else [`ErrorKind::InvalidData`].
pub(super) fn io_error(error: hyper::Error) -> io::Error {
    match std::iter::successors(error.source(), |it| (*it).source()).find_map(|it| it.downcast_ref::<io::Error>()) {
        Some(cause) => io::Error::new(cause.kind(), cause.to_string()),
        None if error.is_parse() => io::Error::new(ErrorKind::InvalidData, "the answer is not HTTP"),
        None => io::Error::new(ErrorKind::InvalidData, "the connection ended without an answer"),
    }
}

/// A waker that only records that it was woken.
#[derive(Default)]
pub(super) struct WakeFlag(AtomicBool);

impl WakeFlag {
    pub(super) fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The body of a request, one piece at a time.
#[derive(Clone, Default)]
pub(super) struct Upload {
    /// The next bytes to send. The caller puts them here, and hyper takes them out.
    chunk: Arc<Mutex<Option<Bytes>>>,
    /// How many bytes of the body hyper has not taken yet.
    bytes_remaining: u64,
}

impl Upload {
    pub(super) fn of(bytes: u64) -> Upload {
        Upload { bytes_remaining: bytes, ..Upload::default() }
    }

    pub(super) fn chunk(&self) -> MutexGuard<'_, Option<Bytes>> {
        self.chunk.lock().expect("no holder panics")
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Some(chunk) = self.chunk().take() else { return Poll::Pending };
        self.bytes_remaining = self.bytes_remaining.saturating_sub(chunk.len() as u64);
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.bytes_remaining == 0
    }
}

struct Socket(Stream);

fn ready(result: io::Result<usize>) -> Poll<io::Result<usize>> {
    if result.as_ref().is_err_and(|it| it.kind() == ErrorKind::WouldBlock) {
        Poll::Pending
    } else {
        Poll::Ready(result)
    }
}

impl hyper::rt::Read for Socket {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, mut into: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        let chunk = &mut [0; 64 << 10][..into.remaining().min(64 << 10)];
        ready(self.0.read(chunk)).map_ok(|count| into.put_slice(&chunk[..count]))
    }
}

impl hyper::rt::Write for Socket {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready(self.0.write(bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
