//! The handshake of a connection: protocol version and credentials.
//!
//! ```text
//!   HELLO 3, SELECT, identity                            without a password, all in one write
//!   HELLO 3 AUTH ─► SELECT, identity                     Redis 6.0 and later
//!   HELLO 3 AUTH, refused ─► AUTH ─► SELECT, identity    older servers
//! ```
//!
//! RESP3 is optional, as locks also work over RESP2. With a password, nothing else is sent until the server
//! has accepted it, because the marker might otherwise be written as another user.

use redis::Value;

use super::errors::{code, fault};
use super::pipeline::{Pipeline, Purpose};
use crate::clock::Instant;
use crate::proto::{Cause, Credentials, Fault, FaultKind};

/// A command of the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Hello,
    Auth,
    /// `AUTH` without a user name, as before Redis 6.0.
    LegacyAuth,
    Select,
    /// `INFO server`, with which a probe recognises the server that it expects.
    RunId,
    /// `SENTINEL MASTERS`, on a node that has turned out to be a sentinel.
    Services,
}

impl Step {
    /// Whether the command carries the password, if there is one.
    pub(super) fn has_password(self) -> bool {
        matches!(self, Step::Hello | Step::Auth | Step::LegacyAuth)
    }
}

/// The state of one connection's handshake.
#[derive(Default)]
pub(super) struct Login {
    /// Whether `HELLO` is skipped, because some proxies close the connection on an unknown command.
    pub(super) skip_hello: bool,
    /// Set once the transport is open.
    credentials: Option<Credentials>,
    /// Whether the server has sent any bytes.
    heard: bool,
    /// Whether the server speaks RESP3, and so can push notifications.
    resp3: bool,
    /// The last error reply. If the server closes the connection, this error is the likely reason.
    last_error: Option<Fault>,
}

impl Login {
    /// Writes the first command. Returns `true` if there is no password, in which case the remaining handshake can be
    /// sent without waiting for a reply.
    pub(super) fn begin(&mut self, who: Credentials, to: &mut Pipeline, now: Instant) -> bool {
        let who = self.credentials.insert(who);
        to.conceal(who.password.as_deref());
        let anonymous = who.password.is_none();
        if !self.skip_hello {
            let user = who.username.as_deref().unwrap_or("default").as_bytes();
            match &who.password {
                Some(password) => {
                    to.write(&[b"HELLO", b"3", b"AUTH", user, password.as_bytes()]);
                }
                None => to.write(&[b"HELLO", b"3"]),
            }
            to.expect(1, Purpose::Login(Step::Hello), now);
        } else if !anonymous {
            self.authenticate(Step::Auth, to, now);
        }
        anonymous
    }

    fn authenticate(&self, step: Step, to: &mut Pipeline, now: Instant) {
        let Some(who) = &self.credentials else { return };
        let user = who.username.as_deref().filter(|_| step == Step::Auth);
        let words = [Some("AUTH"), user, who.password.as_deref()];
        let words: Vec<&[u8]> = words.into_iter().flatten().map(str::as_bytes).collect();
        to.write(&words);
        to.expect(1, Purpose::Login(step), now);
    }

    /// Reads the reply to a step. Returns `true` if the password has just been accepted.
    ///
    /// # Errors
    /// The server rejects the credentials or the database.
    pub(super) fn on_reply(
        &mut self,
        step: Step,
        reply: &Value,
        to: &mut Pipeline,
        now: Instant,
    ) -> Result<bool, Fault> {
        let who = self.credentials.as_ref();
        let has_password = who.is_some_and(|who| who.password.is_some());
        self.resp3 |= matches!(reply, Value::Map(_));
        if !matches!(reply, Value::ServerError(_)) {
            return Ok(has_password && step != Step::Select);
        }
        let mut refused = fault(reply);
        if step == Step::Select && refused.known_cause() == Some(&Cause::AclDenied) {
            let detail = "needed: +select, because the URL names a database";
            refused = Fault::new(FaultKind::Permission, detail);
        }
        self.last_error = Some(refused.clone());
        match step {
            // The server is too old for `HELLO`, or forbids it. The next replies show whether it accepts other
            // commands.
            Step::Hello if !has_password => {}
            Step::Hello if code(reply) != "WRONGPASS" => self.authenticate(Step::Auth, to, now),
            Step::Auth if code(reply) == "ERR" => self.authenticate(Step::LegacyAuth, to, now),
            Step::Select => return Err(refused),
            _ => return Err(refused.with_kind(FaultKind::Auth)),
        }
        Ok(false)
    }

    pub(super) fn on_bytes(&mut self) {
        self.heard = true;
    }

    pub(super) fn is_resp3(&self) -> bool {
        self.resp3
    }

    /// Returns a handshake without `HELLO`, if the server closed the connection without sending a byte.
    ///
    /// # Errors
    /// A different handshake would not help. The error is the fault to report.
    pub(super) fn fallback(&self, why: Fault) -> Result<Login, Fault> {
        if why.kind() != FaultKind::ConnectionLost || self.credentials.is_none() {
            return Err(why);
        }
        if self.heard || self.skip_hello {
            return Err(self.last_error.clone().unwrap_or(why));
        }
        Ok(Login {
            skip_hello: true,
            ..Login::default()
        })
    }
}
