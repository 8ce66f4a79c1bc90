//! One connection to a member, and the session that it serves.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;

use super::jute::{Fields, Record};
use super::tree::{Changes, Node, key_of, made};
use crate::net::dial::socket_fault;
use crate::proto::{Fault, FaultKind};
use crate::store::{Notifier, members};

/// A member, and who we are there.
#[derive(Clone)]
pub(super) struct Member {
    /// Host and port.
    pub(super) place: members::Member,
    /// User name and password.
    pub(super) account: Option<members::Account>,
}

/// What the servers know a session by, and how long they keep it without a word from us. Whoever
/// knows this can go on with the session over another connection.
#[derive(Clone, PartialEq)]
pub(super) struct Session {
    pub(super) id: i64,
    pub(super) password: [u8; 16],
    pub(super) lasts: Duration,
}

/// A connection. Requests are answered in their order, and many may be under way. When it is dropped
/// the session goes on for as long as it lasts.
pub(super) struct Connection {
    calls: UnboundedSender<Call>,
    pub(super) session: Session,
    /// The server that it leads to.
    pub(super) there: SocketAddr,
}

struct Call {
    kind: i32,
    body: Record,
    answer: oneshot::Sender<Result<Vec<u8>, Failure>>,
}

/// Why a request came to nothing.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Failure {
    /// The server says so, by one of its numbers.
    Refused(i32),
    /// There is no answer, or none that can be read.
    Lost(Fault),
}

/// The numbers of requests, as in `ZooDefs.OpCode`.
const GET_DATA: i32 = 4;
pub(super) const GET_CHILDREN: i32 = 8;
pub(super) const SYNC: i32 = 9;
const PING: i32 = 11;
const MULTI: i32 = 14;
pub(super) const REMOVE_WATCHES: i32 = 18;
const AUTH: i32 = 100;
pub(super) const ADD_WATCH: i32 = 106;
const CLOSE: i32 = -11;

/// The numbers of what is no answer to a request, and of an event that a node was deleted.
const EVENT: i32 = -1;
const PONG: i32 = -2;
const DELETED: i32 = 2;

/// The numbers of errors, as in `KeeperException.Code`.
pub(super) const UNIMPLEMENTED: i32 = -6;
pub(super) const NO_NODE: i32 = -101;
const NO_AUTH: i32 = -102;
pub(super) const BAD_VERSION: i32 = -103;
pub(super) const NODE_EXISTS: i32 = -110;
const SESSION_EXPIRED: i32 = -112;
const AUTH_FAILED: i32 = -115;
const SESSION_MOVED: i32 = -118;

/// No answer is longer: a list of names.
const LONGEST: usize = 64 << 20;

impl Connection {
    /// Begins a session that lasts for so long without a word from us, or goes on with one for as long
    /// again. The leader itself counts that time, and from now on: a follower would only tell it later
    /// of what it has heard. `None` if the session has ended.
    pub(super) async fn open(
        member: &Member,
        lasts: Duration,
        old: Option<&Session>,
        notifier: Option<Notifier>,
    ) -> Result<Option<Connection>, Fault> {
        let mut tcp = member.place.dial().await?;
        let there = tcp.peer_addr().map_err(socket_fault)?;
        // Never for less than was asked for.
        let millis = lasts.as_nanos().div_ceil(1_000_000);
        let millis = i32::try_from(millis).unwrap_or(i32::MAX);
        let hello = Record::new().int(0).long(0).int(millis);
        let hello = match old {
            Some(old) => hello.long(old.id).text(old.password),
            None => hello.long(0).text([0; 16]),
        };
        // Not by a member that has lost the others.
        let hello = hello.flag(false).framed();
        tcp.write_all(&hello).await.map_err(socket_fault)?;
        let answer = frame(&mut tcp).await?;
        let mut answer = Fields(&answer);
        answer.int()?;
        let lasts = Duration::from_millis(answer.int()?.try_into().unwrap_or(0));
        let (id, password) = (answer.long()?, answer.text()?);
        if lasts.is_zero() || old.is_some_and(|old| old.id != id) {
            return Ok(None);
        }
        let (calls, queue) = mpsc::unbounded_channel();
        tokio::spawn(run(tcp, queue, lasts / 3, notifier));
        let session = Session {
            id,
            password: password.try_into().unwrap_or_default(),
            lasts,
        };
        let connection = Connection {
            calls,
            session,
            there,
        };
        if let Some(members::Account { username, password }) = &member.account {
            let login = Record::new().int(0).text("digest");
            let login = login.text(format!("{username}:{password}"));
            let login = connection.call(AUTH, login).await;
            login.map_err(Failure::fault)?;
        }
        Ok(Some(connection))
    }

    /// Sends a request at once. The answer may be awaited later.
    pub(super) fn call(
        &self,
        kind: i32,
        body: Record,
    ) -> impl Future<Output = Result<Vec<u8>, Failure>> + use<> {
        let (answer, answered) = oneshot::channel();
        let _ = self.calls.send(Call { kind, body, answer });
        async {
            answered
                .await
                .unwrap_or_else(|_| Err(Failure::Lost(FaultKind::ConnectionLost.into())))
        }
    }

    /// Reads a node, if there is one.
    pub(super) fn read(
        &self,
        path: &str,
    ) -> impl Future<Output = Result<Option<Node>, Failure>> + use<> {
        let answer = self.call(GET_DATA, Record::new().text(path).flag(false));
        async {
            match answer.await {
                Err(Failure::Refused(NO_NODE)) => Ok(None),
                answer => Ok(Some(Node::read(Fields(&answer?))?)),
            }
        }
    }

    /// Makes all of the changes, or none.
    pub(super) async fn commit(&self, changes: Changes) -> Result<(), Failure> {
        let answer = self.call(MULTI, changes.done()).await?;
        made(Fields(&answer))
    }

    /// Ends the session, and deletes its nodes.
    pub(super) async fn close(self) -> Result<(), Failure> {
        self.call(CLOSE, Record::new()).await.map(drop)
    }
}

/// Carries requests and answers until one side ends it.
async fn run(
    tcp: TcpStream,
    queue: UnboundedReceiver<Call>,
    pause: Duration,
    notifier: Option<Notifier>,
) {
    let (input, output) = tcp.into_split();
    let (asked, waiting) = mpsc::unbounded_channel();
    let ended = tokio::select! {
        ended = send(output, queue, pause, asked) => ended,
        ended = receive(input, waiting, notifier.as_ref()) => ended,
    };
    if let (Err(why), Some(notifier)) = (ended, notifier) {
        notifier.disconnected(why);
    }
}

/// The number of a request, and who waits for its answer.
type Asked = (i32, oneshot::Sender<Result<Vec<u8>, Failure>>);

async fn send(
    mut output: OwnedWriteHalf,
    mut queue: UnboundedReceiver<Call>,
    pause: Duration,
    asked: UnboundedSender<Asked>,
) -> Result<(), Fault> {
    // Those of the session's last connection must not come again: they may still be under way.
    let chance = getrandom::u32().map_err(|_| Fault::from(FaultKind::Randomness))?;
    let mut number = (chance >> 2) as i32;
    loop {
        let request = match tokio::time::timeout(pause, queue.recv()).await {
            Ok(Some(Call { kind, body, answer })) => {
                number += 1;
                let _ = asked.send((number, answer));
                Record::new().int(number).int(kind).record(&body)
            }
            Ok(None) => return Ok(()),
            Err(_) => Record::new().int(PONG).int(PING),
        };
        let sent = output.write_all(&request.framed()).await;
        sent.map_err(socket_fault)?;
    }
}

async fn receive(
    mut input: OwnedReadHalf,
    mut waiting: UnboundedReceiver<Asked>,
    notifier: Option<&Notifier>,
) -> Result<(), Fault> {
    loop {
        let answer = frame(&mut input).await?;
        let mut fields = Fields(&answer);
        let number = fields.int()?;
        fields.long()?;
        let code = fields.int()?;
        match (number, notifier) {
            (PONG, _) | (EVENT, None) => {}
            (EVENT, Some(notifier)) => {
                let (what, _, path) = (fields.int()?, fields.int()?, fields.text()?);
                if what == DELETED {
                    notifier.released(key_of(path));
                }
            }
            _ => match waiting.recv().await {
                Some((asked, answer)) if asked == number => {
                    let _ = answer.send(match code {
                        0 => Ok(fields.0.to_vec()),
                        code => Err(Failure::Refused(code)),
                    });
                }
                _ => {
                    let detail = "an answer to nothing that was asked";
                    return Err(Fault::new(FaultKind::Protocol, detail));
                }
            },
        }
    }
}

/// The next record from the server.
async fn frame(input: &mut (impl AsyncRead + Unpin)) -> Result<Vec<u8>, Fault> {
    let length = input.read_u32().await.map_err(socket_fault)? as usize;
    if length > LONGEST {
        let detail = "an answer that is too long";
        return Err(Fault::new(FaultKind::Protocol, detail));
    }
    let mut frame = vec![0; length];
    input.read_exact(&mut frame).await.map_err(socket_fault)?;
    Ok(frame)
}

impl From<Fault> for Failure {
    fn from(why: Fault) -> Self {
        Failure::Lost(why)
    }
}

impl Failure {
    pub(super) fn fault(self) -> Fault {
        let code = match self {
            Failure::Lost(why) => return why,
            Failure::Refused(code) => code,
        };
        let kind = match code {
            NO_AUTH => FaultKind::Permission,
            AUTH_FAILED => FaultKind::Auth,
            SESSION_EXPIRED | SESSION_MOVED => FaultKind::ConnectionLost,
            _ => FaultKind::ServerError,
        };
        Fault::new(kind, format!("ZooKeeper's error {code}"))
    }
}
