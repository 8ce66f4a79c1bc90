//! Calls of etcd's gRPC services, over one HTTP/2 connection.

use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, Request};
use prost::Message;
use tokio::sync::Mutex;

use super::messages::{AuthenticateRequest, AuthenticateResponse};
use crate::proto::{Fault, FaultKind};
use crate::store::members::Account;

/// A connection to one member. Clones share it, and many calls may be in flight.
#[derive(Clone)]
pub(super) struct Channel {
    requests: SendRequest<Bytes>,
    /// Scheme and authority of the requests.
    origin: String,
    /// `None` if the URL has no account.
    login: Option<Arc<Login>>,
}

/// An account and its auth token, which expires after some minutes.
struct Login {
    /// The framed request, which contains the password.
    request: Bytes,
    token: Mutex<String>,
}

/// The gRPC status of a failed call.
#[derive(Clone, Debug)]
pub(in crate::store) struct Status {
    pub(super) code: u8,
    message: String,
    /// The kind of fault, if the connection has failed and the server has sent no status.
    transport: Option<FaultKind>,
}

// The gRPC status codes that this client distinguishes.
const UNKNOWN: u8 = 2;
pub(super) const NOT_FOUND: u8 = 5;
const PERMISSION_DENIED: u8 = 7;
const RESOURCE_EXHAUSTED: u8 = 8;
pub(super) const UNAVAILABLE: u8 = 14;
const UNAUTHENTICATED: u8 = 16;

/// The errors that etcd sends with one of those codes, by the beginning of their text in its package `rpctypes`. A gRPC
/// proxy passes the text on with the code [`UNKNOWN`].
const CODES_BY_TEXT: [(&str, u8); 10] = [
    ("etcdserver: requested lease not found", NOT_FOUND),
    ("etcdserver: permission denied", PERMISSION_DENIED),
    (
        "etcdserver: mvcc: database space exceeded",
        RESOURCE_EXHAUSTED,
    ),
    ("etcdserver: too many requests", RESOURCE_EXHAUSTED),
    ("etcdserver: no leader", UNAVAILABLE),
    ("etcdserver: leader changed", UNAVAILABLE),
    ("etcdserver: server stopped", UNAVAILABLE),
    ("etcdserver: request timed out", UNAVAILABLE),
    ("etcdserver: unhealthy cluster", UNAVAILABLE),
    ("etcdserver: invalid auth token", UNAUTHENTICATED),
];

/// The size limit of a response. The largest ones are pages of a listing.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

impl Channel {
    /// Creates a channel. If there is an `account`, the first call logs in.
    pub(super) fn new(
        requests: SendRequest<Bytes>,
        origin: String,
        account: Option<&Account>,
    ) -> Self {
        let login = account.map(|account| {
            let request = framed(&AuthenticateRequest {
                name: account.username.to_string(),
                password: account.password.to_string(),
            });
            Arc::new(Login {
                request,
                token: Mutex::default(),
            })
        });
        Channel {
            requests,
            origin,
            login,
        }
    }

    /// The current auth token, if there is an account.
    pub(super) async fn token(&self) -> Option<String> {
        Some(self.login.as_ref()?.token.lock().await.clone())
    }

    /// Makes a unary call, and logs in first if that is needed.
    pub(super) async fn call<R: Message + Default>(
        &self,
        method: &str,
        request: impl Message,
    ) -> Result<R, Status> {
        decode(self.call_framed(method, framed(&request)).await?)
    }

    async fn call_framed(&self, method: &str, message: Bytes) -> Result<Bytes, Status> {
        let Some(login) = &self.login else {
            return self.unary(method, &message, None).await;
        };
        let token = login.token.lock().await.clone();
        if !token.is_empty() {
            match self.unary(method, &message, Some(&token)).await {
                // The token has expired and the call had no effect, so it can be repeated.
                Err(status) if status.code == UNAUTHENTICATED => {}
                reply => return reply,
            }
        }
        let mut current = login.token.lock().await;
        // Only the first of several concurrent calls logs in again.
        if *current == token {
            *current = match self.unary("Auth/Authenticate", &login.request, None).await {
                // The server ignores the token, so use a placeholder. If authentication is enabled later, the
                // placeholder is rejected like an expired token, and the client logs in.
                Err(status) if status.says("authentication is not enabled") => "none".to_owned(),
                // An earlier login succeeded, so the password has been changed. This status ends the connection, and
                // the next connection reads the password again.
                Err(status) if !token.is_empty() => {
                    return Err(Status::new(UNAUTHENTICATED, status.message));
                }
                reply => decode::<AuthenticateResponse>(reply?)?.token,
            };
        }
        let token = current.clone();
        drop(current);
        self.unary(method, &message, Some(&token)).await
    }

    async fn unary(
        &self,
        method: &str,
        message: &Bytes,
        token: Option<&str>,
    ) -> Result<Bytes, Status> {
        let (response, mut stream) = self.open(method, token).await?;
        stream.send_data(message.clone(), true)?;
        let mut responses = ResponseStream::new(response).await?;
        let reply = responses.next().await?;
        // Read on to the status, which follows the message. Dropping the stream earlier would also reset it.
        responses.next().await?;
        reply.ok_or_else(Status::unreadable)
    }

    /// Opens a call in which both sides may send many messages.
    pub(super) async fn open(
        &self,
        method: &str,
        token: Option<&str>,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), Status> {
        let uri = format!("{}/etcdserverpb.{method}", self.origin);
        let mut request = Request::post(uri)
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            // A member without a leader then fails the call instead of waiting for one.
            .header("hasleader", "true");
        if let Some(token) = token {
            request = request.header("token", token);
        }
        let request = request.body(());
        let request = request.map_err(|error| Status::new(UNAVAILABLE, error.to_string()))?;
        let mut requests = self.requests.clone().ready().await?;
        Ok(requests.send_request(request, false)?)
    }
}

/// Adds the gRPC prefix: one byte for "not compressed", and the length.
pub(super) fn framed(message: &impl Message) -> Bytes {
    let message = message.encode_to_vec();
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    [&[0][..], &length.to_be_bytes(), &message].concat().into()
}

pub(super) fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|_| Status::unreadable())
}

/// The response messages of one call.
pub(super) struct ResponseStream {
    body: RecvStream,
    buffer: BytesMut,
}

impl ResponseStream {
    pub(super) async fn new(response: ResponseFuture) -> Result<Self, Status> {
        let response = response.await?;
        // A call that fails at once has its status in the headers, and no body.
        Status::read(response.headers())?;
        if !response.status().is_success() {
            let message = format!("HTTP status {} instead of a gRPC reply", response.status());
            return Err(Status::new(UNAVAILABLE, message));
        }
        Ok(ResponseStream {
            body: response.into_body(),
            buffer: BytesMut::new(),
        })
    }

    /// The next message, or `None` if the call has ended successfully.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some((head, rest)) = self.buffer.split_first_chunk::<5>() {
                let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
                if length > MAX_RESPONSE_BYTES || head[0] != 0 {
                    return Err(Status::unreadable());
                }
                if rest.len() >= length {
                    self.buffer.advance(5);
                    return Ok(Some(self.buffer.split_to(length).freeze()));
                }
            }
            let Some(data) = self.body.data().await else {
                if let Some(trailers) = self.body.trailers().await? {
                    Status::read(&trailers)?;
                }
                return Ok(None);
            };
            let data = data?;
            self.body.flow_control().release_capacity(data.len())?;
            self.buffer.extend_from_slice(&data);
        }
    }
}

impl Status {
    pub(super) fn new(code: u8, message: impl Into<String>) -> Self {
        let message = message.into();
        Status {
            code,
            message,
            transport: None,
        }
    }

    pub(super) fn unreadable() -> Self {
        Status::new(UNAVAILABLE, "a reply that cannot be read")
    }

    fn read(headers: &HeaderMap) -> Result<(), Status> {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        match text("grpc-status").unwrap_or("0") {
            "0" => Ok(()),
            code => {
                let message = text("grpc-message").unwrap_or_default();
                let code = match code.parse().unwrap_or(UNAVAILABLE) {
                    // A change to any account invalidates all JWT tokens, so log in again.
                    _ if message.contains("auth store is old") => UNAUTHENTICATED,
                    UNKNOWN => {
                        let known = CODES_BY_TEXT
                            .iter()
                            .find(|(text, _)| message.starts_with(text));
                        known.map_or(UNKNOWN, |(_, code)| *code)
                    }
                    code => code,
                };
                Err(Status::new(code, message))
            }
        }
    }

    /// Whether to give up the connection. A new one may reach a member that can serve.
    pub(super) fn ends_connection(&self) -> bool {
        matches!(self.code, UNAVAILABLE | UNAUTHENTICATED)
    }

    pub(super) fn says(&self, words: &str) -> bool {
        self.message.contains(words)
    }

    pub(super) fn fault(self) -> Fault {
        let kind = match self.code {
            // A new connection gets a new auth token.
            UNAUTHENTICATED => FaultKind::ConnectionLost,
            UNAVAILABLE => self.transport.unwrap_or(FaultKind::NotServing),
            PERMISSION_DENIED => FaultKind::Permission,
            RESOURCE_EXHAUSTED if self.says("space") => FaultKind::OutOfMemory,
            RESOURCE_EXHAUSTED => FaultKind::Overloaded,
            _ if self.says("authentication") || self.says("user name") => FaultKind::Auth,
            _ => FaultKind::ServerError,
        };
        Fault::new(kind, self.message)
    }
}

impl From<h2::Error> for Status {
    fn from(error: h2::Error) -> Self {
        // With TLS 1.3 a rejected client certificate shows only after the handshake. Of rustls's error h2 keeps the
        // text and this kind, which a plain socket never reports.
        let kind = match error.get_io().map(io::Error::kind) {
            Some(io::ErrorKind::InvalidData) => FaultKind::Tls,
            _ => FaultKind::ConnectionLost,
        };
        Status {
            transport: Some(kind),
            ..Status::new(UNAVAILABLE, error.to_string())
        }
    }
}

/// Separates the errors that end the connection from those that concern only one request.
pub(super) fn unless_fatal<T>(result: Result<T, Status>) -> Result<Result<T, Fault>, Status> {
    match result {
        Err(status) if status.ends_connection() => Err(status),
        result => Ok(result.map_err(Status::fault)),
    }
}
