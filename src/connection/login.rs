//! The first words on a connection: protocol, credentials, database, and who is there (P10).
//!
//! ```text
//!   HELLO 3, SELECT, introduction                            without a password, all at once
//!   HELLO 3 AUTH ─► SELECT, introduction                     Redis 6.0 and later
//!   HELLO 3 AUTH, refused ─► AUTH ─► SELECT, introduction    before that
//! ```
//!
//! RESP3 is optional: locks work over RESP2, too. With a password nothing else is sent before it is accepted:
//! otherwise the marker might be written in another user's name.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use redis::Value;

use super::pipeline::{Pipeline, Purpose};
use super::{Connection, Link};
use crate::clock::Instant;
use crate::proto::register::founders_key;
use crate::proto::{Credentials, Event, Fault, FaultKind, NodeIdentity, Request};
use crate::store::redis::Script;
use crate::store::redis::errors::{code, fault};

/// What the server is told before it serves us.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Hello,
    Auth,
    /// `AUTH` without a user name, as before Redis 6.0.
    OldAuth,
    Select,
}

/// A connection that is not ready yet.
pub(super) struct Login {
    /// It is given up then.
    pub(super) until: Instant,
    /// Without `HELLO`: some proxies hang up on commands that they do not know.
    plain: bool,
    /// There as soon as the transport is.
    credentials: Option<Credentials>,
    /// Whether the server has said anything.
    pub(super) heard: bool,
    /// Whether it speaks RESP3, and so can say things unasked.
    pub(super) resp3: bool,
    /// The last error that it sent: if it hangs up, that is why.
    complaint: Option<Fault>,
}

impl Login {
    pub(super) fn new(until: Instant) -> Self {
        Login {
            until,
            plain: false,
            credentials: None,
            heard: false,
            resp3: false,
            complaint: None,
        }
    }

    /// The transport is there. `true` if there is no password to log in with.
    pub(super) fn begin(&mut self, who: Credentials, to: &mut Pipeline, now: Instant) -> bool {
        let who = self.credentials.insert(who);
        let open = who.password.is_none();
        if !self.plain {
            let user = who.username.as_deref().unwrap_or("default").as_bytes();
            match &who.password {
                Some(password) => {
                    to.write(&[b"HELLO", b"3", b"AUTH", user, password.as_bytes()]);
                }
                None => to.write(&[b"HELLO", b"3"]),
            }
            to.awaits(1, Purpose::Login(Step::Hello), now);
        } else if !open {
            self.authenticate(Step::Auth, to, now);
        }
        open
    }

    fn authenticate(&self, step: Step, to: &mut Pipeline, now: Instant) {
        let Some(who) = &self.credentials else { return };
        let user = who.username.as_deref().filter(|_| step == Step::Auth);
        let words = [Some("AUTH"), user, who.password.as_deref()];
        let words: Vec<&[u8]> = words.into_iter().flatten().map(str::as_bytes).collect();
        to.write(&words);
        to.awaits(1, Purpose::Login(step), now);
    }

    /// Reads the reply to a step. Whether we are logged in now.
    ///
    /// # Errors
    /// The server does not let us in.
    pub(super) fn answered(
        &mut self,
        step: Step,
        reply: &Value,
        to: &mut Pipeline,
        now: Instant,
    ) -> Result<bool, Fault> {
        let who = self.credentials.as_ref();
        let secret = who.is_some_and(|who| who.password.is_some());
        self.resp3 |= matches!(reply, Value::Map(_));
        if !matches!(reply, Value::ServerError(_)) {
            return Ok(secret && step != Step::Select);
        }
        let refused = fault(reply);
        self.complaint = Some(refused.clone());
        match step {
            // Too old, or not allowed to: the next replies will tell.
            Step::Hello if !secret => {}
            Step::Hello if code(reply) != "WRONGPASS" => self.authenticate(Step::Auth, to, now),
            Step::Auth if code(reply) == "ERR" => self.authenticate(Step::OldAuth, to, now),
            Step::Select => return Err(refused),
            _ => {
                let detail = refused.detail().unwrap_or_default();
                return Err(Fault::new(FaultKind::Auth, detail));
            }
        }
        Ok(false)
    }

    /// Its time is up.
    pub(super) fn too_slow(&self, within: Duration) -> Fault {
        let what = match self.credentials {
            Some(_) => "connected, but no answer",
            None => "no connection",
        };
        Fault::new(
            FaultKind::Timeout,
            format!("{what} within {} ms", within.as_millis()),
        )
    }

    /// The connection has ended like this. Returns the next login, if another one is worth a try
    /// at once, or else the reason to tell.
    pub(super) fn ended(self, why: Fault) -> Result<Login, Fault> {
        if why.kind() != FaultKind::ConnectionLost || self.credentials.is_none() {
            return Err(why);
        }
        if self.heard || self.plain {
            return Err(self.complaint.unwrap_or(why));
        }
        let mut plain = Login::new(self.until);
        plain.plain = true;
        Ok(plain)
    }
}

impl Connection {
    /// The connection is made, TLS included; nothing was said on it.
    pub(crate) fn connected(&mut self, credentials: Credentials, now: Instant) {
        if let Link::Opening(login) = &mut self.link
            && login.begin(credentials, &mut self.pipeline, now)
        {
            self.select(now);
        }
    }

    /// The server has answered a step of the login.
    ///
    /// # Errors
    /// It does not let us in.
    pub(super) fn logged_in(
        &mut self,
        step: Step,
        reply: &Value,
        now: Instant,
    ) -> Result<(), Fault> {
        if let Link::Opening(login) = &mut self.link
            && login.answered(step, reply, &mut self.pipeline, now)?
        {
            self.select(now);
        }
        Ok(())
    }

    /// The server lets us in: to the database, and to its introduction.
    fn select(&mut self, now: Instant) {
        let database = self.settings.database;
        if database != 0 {
            let database = database.to_string();
            self.pipeline.write(&[b"SELECT", database.as_bytes()]);
            self.pipeline.awaits(1, Purpose::Login(Step::Select), now);
        }
        self.introduce(now);
    }

    /// Asks who the server is, and since when its data is there. Its time comes along, so that the
    /// first proposals are good ones (P9).
    pub(super) fn introduce(&mut self, now: Instant) {
        let marker = self.marker_key();
        let founders = founders_key(&self.settings.prefix);
        let keys = [Some(&marker[..]), Some(&founders[..])];
        self.pipeline.call(Script::Introduce, &keys, &[]);
        self.pipeline.awaits(1, Purpose::NodeIdentity, now);
        self.ask_time(now);
    }

    pub(super) fn marker_key(&self) -> Vec<u8> {
        [&self.settings.prefix[..], b"since"].concat()
    }

    /// Takes in what `introduce.lua` returns.
    ///
    /// # Errors
    /// The node cannot serve us.
    pub(super) fn introduced(&mut self, reply: &Value, now: Instant) -> Result<(), Fault> {
        type Parts = (String, Vec<u8>, u64, u64, u64, bool, Vec<u8>);
        let parts = redis::from_redis_value_ref::<Parts>(reply).map_err(|_| fault(reply))?;
        let (run_id, marker, since, founded, time, takes_proposals, founders) = parts;
        let founders = String::from_utf8_lossy(&founders);
        let founders = founders.split(',').filter(|marker| !marker.is_empty());
        let marker_text = Arc::from(String::from_utf8_lossy(&marker));
        self.session.marker = Some(marker);
        self.session.takes_proposals = takes_proposals;
        self.events.push_back(Event::Ready(NodeIdentity {
            run_id: (!run_id.is_empty()).then(|| run_id.into()),
            since: Duration::from_millis(since),
            data_age: Duration::from_millis(time.saturating_sub(since)),
            founded: Duration::from_millis(time.saturating_sub(founded)),
            marker: marker_text,
            founders: founders.map(Arc::from).collect(),
        }));
        self.ready(now);
        Ok(())
    }

    /// Requests are served from now on.
    pub(super) fn ready(&mut self, now: Instant) {
        if let Link::Opening(login) = &self.link {
            if login.resp3 {
                self.subscriptions.start();
            }
            self.link = Link::Ready(now);
            self.down = false;
            self.pending_releases.start();
            self.catch_up(now);
            for Request { id, op } in mem::take(&mut self.queries) {
                self.send(id, op, now);
            }
        }
    }
}
