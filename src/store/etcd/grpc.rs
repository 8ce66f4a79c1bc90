//! Calls of etcd's gRPC services, over one HTTP/2 connection.

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, Request};
use tokio::sync::Mutex;

use super::proto::{Message, Reader};
use crate::proto::{Fault, FaultKind};

/// A connection to one member. Clones share it, and many calls may be under way.
#[derive(Clone)]
pub(super) struct Channel {
    requests: SendRequest<Bytes>,
    /// Where the requests go, as HTTP wants it.
    origin: String,
    /// Where there are accounts.
    login: Option<Arc<Login>>,
}

/// An account, and the token that etcd gives for it, which lasts for some minutes.
struct Login {
    account: Message,
    token: Mutex<String>,
}

/// What a call came to, where that was not an answer.
#[derive(Clone, Debug)]
pub(super) struct Status {
    pub(super) code: u8,
    message: String,
}

/// The codes that mean something here.
pub(super) const NOT_FOUND: u8 = 5;
const PERMISSION_DENIED: u8 = 7;
const EXHAUSTED: u8 = 8;
pub(super) const UNAVAILABLE: u8 = 14;
const UNAUTHENTICATED: u8 = 16;

/// No answer is longer: a list of names has 10,000 at most.
const LONGEST: usize = 64 << 20;

impl Channel {
    /// With an account, its token is asked for at the first call.
    pub(super) fn new(
        requests: SendRequest<Bytes>,
        origin: String,
        account: Option<&(String, String)>,
    ) -> Self {
        let login = account.map(|(name, password)| {
            let account = Message::new().bytes(1, name.as_bytes());
            Arc::new(Login {
                account: account.bytes(2, password.as_bytes()),
                token: Mutex::default(),
            })
        });
        Channel {
            requests,
            origin,
            login,
        }
    }

    /// The token of the login, if there is one.
    pub(super) async fn token(&self) -> Option<String> {
        Some(self.login.as_ref()?.token.lock().await.clone())
    }

    /// Calls a method that answers once.
    pub(super) async fn call(&self, method: &str, message: Message) -> Result<Bytes, Status> {
        let Some(login) = &self.login else {
            return self.ask(method, &message, None).await;
        };
        let token = login.token.lock().await.clone();
        if !token.is_empty() {
            match self.ask(method, &message, Some(&token)).await {
                // The token has run out, and nothing was done.
                Err(status) if status.code == UNAUTHENTICATED => {}
                answer => return answer,
            }
        }
        let mut current = login.token.lock().await;
        // One call logs in for all.
        if *current == token {
            *current = match self.ask("Auth/Authenticate", &login.account, None).await {
                // Nobody looks at tokens there. When somebody does, this one has run out.
                Err(status) if status.says("authentication is not enabled") => "none".to_owned(),
                // It let us in before: the password was changed, and the next connection reads it anew.
                Err(status) if !token.is_empty() => {
                    return Err(Status::new(UNAUTHENTICATED, status.message));
                }
                answer => String::from_utf8_lossy(Reader(&answer?).bytes(2)).into_owned(),
            };
        }
        let token = current.clone();
        drop(current);
        self.ask(method, &message, Some(&token)).await
    }

    async fn ask(
        &self,
        method: &str,
        message: &Message,
        token: Option<&str>,
    ) -> Result<Bytes, Status> {
        let (response, mut stream) = self.open(method, token).await?;
        stream.send_data(framed(message), true)?;
        let mut answers = Answers::of(response).await?;
        let answer = answers.next().await?;
        answer.ok_or_else(|| Status::new(UNAVAILABLE, "no answer"))
    }

    /// Begins a call in which both sides may say many things.
    pub(super) async fn open(
        &self,
        method: &str,
        token: Option<&str>,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), Status> {
        let uri = format!("{}/etcdserverpb.{method}", self.origin);
        let mut request = Request::post(uri)
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            // A member that has lost the others says so instead of waiting for them.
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

/// One byte that says "not compressed", and the length.
pub(super) fn framed(message: &Message) -> Bytes {
    let message = message.as_bytes();
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    let mut frame = Vec::with_capacity(5 + message.len());
    frame.push(0);
    frame.extend_from_slice(&length.to_be_bytes());
    frame.extend_from_slice(message);
    frame.into()
}

/// The answers to one call, as they come.
pub(super) struct Answers {
    body: RecvStream,
    read: BytesMut,
}

impl Answers {
    pub(super) async fn of(response: ResponseFuture) -> Result<Self, Status> {
        let response = response.await?;
        // An error may come instead of a body.
        Status::read(response.headers())?;
        Ok(Answers {
            body: response.into_body(),
            read: BytesMut::new(),
        })
    }

    /// The next answer; nothing where the call has ended well.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some((head, rest)) = self.read.split_first_chunk::<5>() {
                let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
                if length > LONGEST || head[0] != 0 {
                    return Err(Status::new(UNAVAILABLE, "an answer that cannot be read"));
                }
                if rest.len() >= length {
                    self.read.advance(5);
                    return Ok(Some(self.read.split_to(length).freeze()));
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
            self.read.extend_from_slice(&data);
        }
    }
}

impl Status {
    pub(super) fn new(code: u8, message: impl Into<String>) -> Self {
        let message = message.into();
        Status { code, message }
    }

    fn read(headers: &HeaderMap) -> Result<(), Status> {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        match text("grpc-status").unwrap_or("0") {
            "0" => Ok(()),
            code => {
                let message = text("grpc-message").unwrap_or_default();
                // Some account was changed since our login, which is worth nothing now.
                let code = match message.contains("auth store is old") {
                    true => UNAUTHENTICATED,
                    false => code.parse().unwrap_or(UNAVAILABLE),
                };
                Err(Status::new(code, message))
            }
        }
    }

    /// Whether this connection serves nobody: another one may lead to a member that does.
    pub(super) fn is_end(&self) -> bool {
        matches!(self.code, UNAVAILABLE | UNAUTHENTICATED)
    }

    pub(super) fn says(&self, words: &str) -> bool {
        self.message.contains(words)
    }

    pub(super) fn fault(self) -> Fault {
        let kind = match self.code {
            // The token of a login lasts for some minutes.
            UNAUTHENTICATED => FaultKind::ConnectionLost,
            UNAVAILABLE => FaultKind::NotServing,
            PERMISSION_DENIED => FaultKind::Permission,
            EXHAUSTED if self.says("space") => FaultKind::OutOfMemory,
            EXHAUSTED => FaultKind::Overloaded,
            _ if self.says("authentication") || self.says("user name") => FaultKind::Auth,
            _ => FaultKind::ServerError,
        };
        Fault::new(kind, self.message)
    }
}

impl From<h2::Error> for Status {
    fn from(error: h2::Error) -> Self {
        Status::new(UNAVAILABLE, error.to_string())
    }
}
