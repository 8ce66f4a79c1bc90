//! A modelled server, which executes requests against its own data and clock.

use super::*;

/// A lock's key. The type ensures that every key has an expiry.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Key {
    pub(super) owner: Owner,
    /// The first tick of the server's clock at which the key no longer exists.
    pub(super) expires: u64,
}

/// Records which process wrote the marker, and when. `life` distinguishes a lost marker from its replacement if both
/// were written in the same tick. On a real server, the millisecond timestamps distinguish them.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Marker {
    run: u8,
    since: u64,
    life: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Server {
    pub(super) key: Option<Key>,
    /// For each client, the tick at which its shared lease expires.
    readers: [u64; CLIENTS],
    register: u64,
    /// Key and register before the last write.
    before: Option<(Option<Key>, u64)>,
    pub(super) run: u8,
    pub(super) marker: Option<Marker>,
    founded: u64,
    /// When the process started, if it has loaded data from its disk.
    reloaded: Option<u64>,
    /// How many ticks the server's clock is ahead of the clients' clocks.
    ahead: i64,
    pub(super) drifted: bool,
    pub(super) lost: bool,
    pub(super) deleted: bool,
}

impl Server {
    pub(super) fn new() -> Self {
        let marker = Marker {
            run: 0,
            since: EPOCH - AGE,
            life: false,
        };
        Server {
            key: None,
            readers: [0; CLIENTS],
            register: 0,
            before: None,
            run: 0,
            marker: Some(marker),
            founded: EPOCH - AGE,
            reloaded: None,
            ahead: 0,
            drifted: false,
            lost: false,
            deleted: false,
        }
    }

    /// The time on the server's own clock, in ticks.
    pub(super) fn time(&self, now: u8) -> u64 {
        (EPOCH + u64::from(now)).saturating_add_signed(self.ahead)
    }

    pub(super) fn drift(&mut self, by: i64) {
        self.ahead += by;
        self.drifted = true;
    }

    /// Removes the key if it has expired.
    pub(super) fn expire(&mut self, now: u8) {
        let time = self.time(now);
        self.key = self.key.filter(|key| time < key.expires);
        self.forget_readers();
    }

    /// The readers of a lock that is no longer shared are dropped.
    fn forget_readers(&mut self) {
        if !self.holds(SHARED) {
            self.readers = [0; CLIENTS];
        }
    }

    pub(super) fn holds(&self, owner: Owner) -> bool {
        self.key.is_some_and(|key| key.owner == owner)
    }

    /// The identity that the server reports on a new connection, at a fixed address and with `INFO` allowed.
    pub(super) fn reading(&mut self, scenario: &Scenario, node: usize, now: u8) -> NodeIdentity {
        let (time, run, life) = (self.time(now), self.run, self.lost);
        let any = scenario.rule == Rule::MarkerOfAnotherRun;
        let known = |marker: &Marker| (any || marker.run == run) && marker.since <= time;
        let anew = Marker {
            run,
            since: time,
            life,
        };
        let marker = self.marker.filter(known).unwrap_or(anew);
        self.marker = Some(marker);
        let is_emptied = marker.life && self.reloaded.is_none();
        let reload = |started: u64| eligibility::Reload {
            uptime: ticks(match scenario.rule {
                Rule::DatedByLastContact => now.into(),
                _ => time.saturating_sub(started),
            }),
            from_aof: true,
        };
        NodeIdentity {
            reload: self.reloaded.map(reload),
            run_id: Some(format!("{node}{run}").into()),
            since: ticks(marker.since) + Duration::from_millis(is_emptied.into()),
            data_age: ticks(time - marker.since),
            founded: ticks(time.saturating_sub(self.founded)),
            ..NodeIdentity::default()
        }
    }

    pub(super) fn lose(&mut self, loss: Loss, now: u8) {
        self.lost = true;
        match loss {
            Loss::Empty | Loss::Flushed => {
                (self.key, self.register, self.before) = (None, 0, None);
                (self.marker, self.founded) = (None, self.time(now));
            }
            Loss::WithData => {}
            Loss::WithoutLastWrite => {
                if let Some((key, register)) = self.before.take() {
                    (self.key, self.register) = (key, register);
                }
            }
        }
        self.reloaded = self.marker.map(|_| self.time(now));
        self.run += u8::from(loss != Loss::Flushed);
        self.expire(now);
    }

    fn write(&mut self, scenario: &Scenario, key: Option<Key>, register: u64) {
        if scenario.loss == Loss::WithoutLastWrite && scenario.losses > 0 {
            self.before = Some((self.key, self.register));
        }
        (self.key, self.register) = (key, register);
    }

    /// Executes a request. A release returns `None`, because no client waits for its reply.
    pub(super) fn serve(
        &mut self,
        scenario: &Scenario,
        owner: Owner,
        ask: Op,
        now: u8,
    ) -> Option<Reply> {
        if owner >= READER {
            let reply = self.share(scenario, owner - READER, ask, now);
            self.forget_readers();
            return reply;
        }
        let expires = self.time(now) + scenario.ttl_of(client_of(owner));
        let (ours, mine) = (self.holds(owner), Some(Key { owner, expires }));
        match ask {
            Op::Grant { .. } if self.key.is_some() => Some(Reply::Refused),
            Op::Grant { proposal } => {
                let took = proposal > self.register;
                self.write(scenario, mine, self.register.max(proposal));
                let stored = took.then_some(proposal);
                Some(Reply::Granted { stored })
            }
            Op::Raise { .. } if !ours => Some(Reply::Raised(None)),
            Op::Raise { to, past } => {
                let stored = match self.register >= to {
                    true if past => self.register + BLOCK,
                    true => self.register,
                    false => to,
                };
                self.write(scenario, self.key, stored);
                Some(Reply::Raised(Some(stored)))
            }
            Op::Extend {
                number,
                restore,
                token,
            } => {
                let what = match self.key {
                    Some(_) if ours => Extended::Renewed,
                    Some(_) => Extended::Taken,
                    None if restore => Extended::Restored,
                    None => Extended::Absent,
                };
                match what {
                    Extended::Renewed => self.write(scenario, mine, self.register),
                    Extended::Restored => self.write(scenario, mine, self.register.max(token)),
                    Extended::Taken | Extended::Absent => {}
                }
                Some(Reply::Extended { number, what })
            }
            Op::Release => {
                let any = scenario.rule == Rule::DeleteWithoutCompare && self.key.is_some();
                if ours || any {
                    self.write(scenario, None, self.register);
                }
                None
            }
        }
    }

    /// Executes a reader's request, as `share.lua` and `release.lua` do.
    fn share(&mut self, scenario: &Scenario, owner: Owner, ask: Op, now: u8) -> Option<Reply> {
        let (time, reader) = (self.time(now), client_of(owner));
        let alone = self.holds(owner);
        let there = alone || self.readers[reader] > time;
        let refused = self.key.is_some() && !self.holds(SHARED) && !alone;
        match ask {
            Op::Grant { .. } if refused => Some(Reply::Refused),
            Op::Grant { .. } => {
                self.join(scenario, reader, time);
                Some(Reply::Granted { stored: None })
            }
            Op::Raise { .. } => Some(Reply::Raised(there.then_some(self.register))),
            Op::Extend {
                number, restore, ..
            } => {
                let what = match there {
                    _ if refused => Extended::Taken,
                    true => Extended::Renewed,
                    false if restore => Extended::Restored,
                    false => Extended::Absent,
                };
                if matches!(what, Extended::Renewed | Extended::Restored) {
                    self.join(scenario, reader, time);
                }
                Some(Reply::Extended { number, what })
            }
            Op::Release => {
                self.readers[reader] = 0;
                let last = self
                    .readers
                    .iter()
                    .copied()
                    .max()
                    .filter(|last| *last > time);
                let opens = scenario.rule == Rule::ReaderOpensGate;
                if alone || (self.holds(SHARED) && (last.is_none() || opens)) {
                    self.key = None;
                } else if let (Some(expires), true) = (last, self.holds(SHARED)) {
                    let owner = SHARED;
                    self.key = Some(Key { owner, expires });
                }
                None
            }
        }
    }

    fn join(&mut self, scenario: &Scenario, reader: usize, time: u64) {
        self.forget_readers();
        let ttl = scenario.ttl_of(reader);
        if scenario.rule == Rule::ReadersByAskersTtl {
            for (other, until) in self.readers.iter_mut().enumerate() {
                let began = until.saturating_sub(scenario.ttl_of(other));
                if other != reader && time >= began + ttl {
                    *until = 0;
                }
            }
        }
        self.readers[reader] = time + ttl;
        let last = self.readers.iter().copied().max().unwrap_or(0);
        let expires = match scenario.rule {
            Rule::OneEndForAll => time + ttl,
            _ => last,
        };
        let owner = SHARED;
        self.key = Some(Key { owner, expires });
    }
}
