//! A streaming HTTP request, for uploads and downloads that may not fit in memory, such as backups.

use std::io::{self, ErrorKind, Read, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, Wake};
use std::time::Duration;

use hyper::body::{Body, Buf, Bytes, Incoming};
use hyper::{HeaderMap, Request, Response, header};
use ringkeeper_sys::admin_key;
use ringkeeper_wire::base::PeerAddress;
use serde_json::Value;

use super::link::{Link, Upload, WakeFlag, io_error};
use super::{Credentials, Otherwise, Port, Sender, authorization_value, no_answer, with_port};
use crate::codes::{self, Code};
use ringkeeper_client::{Error, Options, dial};

const JSON_BYTES_MAX: u64 = 1 << 20;

type Answer = hyper::Result<Response<Incoming>>;

/// One HTTP request. [`Write`] sends the request body. After [`Transfer::head`], [`Read`] returns the response body.
pub struct Transfer {
    pub(super) link: Link,
    upload: Upload,
    got_100_continue: Arc<WakeFlag>,
    /// The future of the final response. `None` once that response has been taken.
    answer: Option<Pin<Box<dyn Future<Output = Answer> + Send + Sync>>>,
    body: Option<Incoming>,
    /// Received bytes of the response body that the caller has not read yet.
    chunk: Bytes,
}

/// The status and the headers of an answer.
pub struct Head {
    pub status: u16,
    headers: HeaderMap,
}

impl Head {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The code of a refusal with this message.
    pub fn code(&self, message: &str) -> Code {
        Code::of(self.header(codes::HEADER), message)
    }
}

impl Transfer {
    /// Starts a GET. The transfer fails if the server is silent for `idle_timeout`.
    pub fn get(
        sender: Sender<'_>,
        options: &Options,
        server: &str,
        target: &str,
        idle_timeout: Duration,
    ) -> Result<Transfer, Error> {
        with_port(options, server, |port| {
            Transfer::begin(port.credentials(sender)?, &port.options, &port.address, ("GET", target), 0, idle_timeout)
        })
    }

    /// Starts a POST with `Expect: 100-continue`. The first [`Head`] has status 100 if the server wants the body.
    /// This way a refusal arrives before a long upload starts.
    pub fn post(
        options: &Options,
        server: &str,
        target: &str,
        bytes: u64,
        idle_timeout: Duration,
    ) -> Result<Transfer, Error> {
        with_port(options, server, |port| {
            let credentials = port.credentials(Sender::User(Otherwise::Fail))?;
            Transfer::begin(credentials, &port.options, &port.address, ("POST", target), bytes, idle_timeout)
        })
    }

    /// Sends a request to the first server of `options`, and returns the status and the JSON reply. If `body` is JSON
    /// null, the request has no body. `login` is the value of the header `Authorization`.
    pub fn exchange_json(
        login: &str,
        options: &Options,
        (method, target): (&str, &str),
        body: &Value,
    ) -> Result<(u16, Value), Error> {
        let (address, body) = (&options.servers[0], if body.is_null() { String::new() } else { body.to_string() });
        let port =
            Port { address: address.clone(), options: options.clone(), is_plain_by_request: false, is_fallback: false };
        let mut transfer = Transfer::begin(
            port.credentials(Sender::OnBehalfOf(login))?,
            options,
            address,
            (method, target),
            body.len() as u64,
            options.connect_timeout,
        )?;
        let failed = |error| no_answer(address, &error);
        let mut head = transfer.head().map_err(failed)?;
        if head.status == 100 {
            head = transfer.write_all(body.as_bytes()).and_then(|()| transfer.head()).map_err(failed)?;
        }
        Ok((head.status, transfer.json()))
    }

    pub(super) fn begin(
        credentials: Credentials,
        options: &Options,
        address: &PeerAddress,
        (method, target): (&str, &str),
        bytes: u64,
        idle_timeout: Duration,
    ) -> Result<Transfer, Error> {
        let mut request = Request::builder()
            .method(method)
            .uri(target)
            .header(header::HOST, address.to_string())
            .header(header::AUTHORIZATION, authorization_value(credentials.login.as_deref(), options)?.as_bytes())
            .header(header::USER_AGENT, super::USER_AGENT)
            .header(header::CONNECTION, "close")
            .header(header::CONTENT_LENGTH, bytes);
        let stream =
            dial::open(options, address, Default::default(), options.connect_timeout).map_err(Error::Unreachable)?;
        if let Some(key) = credentials.key_file.and_then(|file| admin_key::read(&file, stream.local_peer()?)) {
            request = request.header(admin_key::HEADER, key);
        }
        if bytes > 0 {
            // PUT is used only for JSON documents, and POST for backups.
            let kind = if method == "PUT" { "application/json" } else { "application/octet-stream" };
            request = request.header(header::EXPECT, "100-continue").header(header::CONTENT_TYPE, kind);
        }
        let (upload, got_100_continue) = (Upload::of(bytes), Arc::new(WakeFlag::default()));
        let mut request = request.body(upload.clone()).map_err(|why| Error::Protocol(format!("{address}: {why}")))?;
        if bytes > 0 {
            let got_100_continue = got_100_continue.clone();
            hyper::ext::on_informational(&mut request, move |_| got_100_continue.wake_by_ref());
        }
        let (link, mut sender) =
            Link::open(stream, idle_timeout).map_err(|why| Error::unreachable(format!("{address}: {why}")))?;
        let answer = Box::pin(sender.send_request(request));
        Ok(Transfer { link, upload, got_100_continue, answer: Some(answer), body: None, chunk: Bytes::new() })
    }

    /// Waits for the response. Returns `None` if `is_done` becomes true first.
    fn answer_unless(&mut self, is_done: impl Fn() -> bool) -> io::Result<Option<Answer>> {
        let answer = self.answer.as_mut().ok_or(ErrorKind::BrokenPipe)?;
        let found =
            self.link.wait(|cx| if is_done() { Poll::Ready(None) } else { answer.as_mut().poll(cx).map(Some) })?;
        Ok(found.inspect(|_| self.answer = None))
    }

    /// Waits for `100 Continue` or for the final response, and returns its status and headers.
    pub fn head(&mut self) -> io::Result<Head> {
        let got_100_continue = self.got_100_continue.clone();
        let Some(answer) = self.answer_unless(|| got_100_continue.take())? else {
            return Ok(Head { status: 100, headers: HeaderMap::new() });
        };
        let (head, body) = answer.map_err(io_error)?.into_parts();
        self.body = Some(body);
        Ok(Head { status: head.status.as_u16(), headers: head.headers })
    }

    /// Reads the response body as JSON. Returns null if it is not JSON.
    pub fn json(self) -> Value {
        let mut values = serde_json::Deserializer::from_reader(self.take(JSON_BYTES_MAX)).into_iter();
        values.next().and_then(Result::ok).unwrap_or_default()
    }

    /// Returns the server's error message from a failed response.
    pub fn refusal(self, head: &Head) -> String {
        self.json()["error"].as_str().map_or_else(|| format!("it answers with status {}", head.status), str::to_owned)
    }
}

/// A truncated body looks like a normal end of file. The caller must check that the body is complete.
impl Read for Transfer {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty()
            && let Some(body) = &mut self.body
        {
            match self.link.wait(|cx| Pin::new(&mut *body).poll_frame(cx))?.map(|frame| frame.map_err(io_error)) {
                Some(Ok(frame)) => self.chunk = frame.into_data().unwrap_or_default(),
                Some(Err(error)) if !matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
                    return Err(error);
                }
                _ => self.body = None,
            }
        }
        (&mut self.chunk).reader().read(into)
    }
}

impl Write for Transfer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Offer the bytes to hyper, and drive the connection until hyper has taken them.
        let upload = self.upload.clone();
        *upload.chunk() = Some(Bytes::copy_from_slice(bytes));
        let Some(early) = self.answer_unless(|| upload.chunk().is_none())? else { return Ok(bytes.len()) };
        // The server has answered before the upload ended. Keep the response for `head`.
        self.answer = Some(Box::pin(std::future::ready(early)));
        Err(ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
