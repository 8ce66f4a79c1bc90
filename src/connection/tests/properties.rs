//! Property tests: under any sequence of events, the connection never panics and answers each request exactly once.

use proptest::prelude::*;

use super::*;

/// What can happen to a connection.
#[derive(Clone, Debug)]
enum Step {
    Op(Vec<u8>),
    /// The server answers all requests that it has received, in pieces of `piece` bytes. Every `error`-th reply is an
    /// error, unless `error` is zero.
    Serve {
        piece: usize,
        error: usize,
    },
    Say(Vec<u8>),
    Wait(u64),
    /// The transport carries out the pending `Connect` and `Close` instructions. The flag says whether connecting
    /// succeeds.
    Connect(bool),
    HangUp,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let word = prop::sample::select(vec![
        "+OK\r\n",
        "$-1\r\n",
        ":1\r\n",
        "-BUSY x\r\n",
        "*2\r\n",
        "%1\r\n",
        ">3\r\n",
        "$5\r\nab",
        "|1\r\n",
        "*-1\r\n",
        "$99999999999\r\n",
        "_\r\n",
        "#t\r\n",
        ">2\r\n$9\r\nsubscribe\r\n$1\r\nx\r\n",
    ]);
    let word = word.prop_map(|word| word.as_bytes().to_vec());
    let noise = prop::collection::vec(any::<u8>(), 1..20);
    let step = prop_oneof![
        6 => prop::collection::vec(any::<u8>(), 1..12).prop_map(Step::Op),
        6 => (1..200_usize, 0..12_usize).prop_map(|(piece, error)| Step::Serve { piece, error }),
        1 => prop_oneof![word, noise].prop_map(Step::Say),
        2 => (0..1500_u64).prop_map(Step::Wait),
        3 => any::<bool>().prop_map(Step::Connect),
        1 => Just(Step::HangUp),
    ];
    prop::collection::vec(step, 1..60)
}

fn some(number: u8, now: Instant) -> Op {
    let name = ["job", "a", "b"][usize::from(number % 3)];
    let (key, mut owner) = (key(name), owner(number % 5));
    if number % 7 < 2 {
        owner = owner.sharing();
    }
    let ttl_millis = 1000;
    match number / 16 {
        0..4 => Op::Grant {
            slot: slot_of(&key),
            key,
            owner,
            ttl_millis,
            proposal: [None, Some(0), Some(1280)][usize::from(number % 3)],
            contended: number % 2 == 1,
            yields: false,
        },
        4..9 => Op::Release {
            key,
            owner,
            until: now.after(Duration::from_millis(u64::from(number))),
            is_rollback: false,
        },
        9..11 => extend(),
        11 => Op::Raise {
            key,
            owner,
            to: 128,
            past: true,
        },
        12 => Op::Subscribe { key },
        13 => Op::Unsubscribe { key },
        14 if number.is_multiple_of(2) => Op::SetWriterIntent {
            key,
            owner,
            ttl_millis,
        },
        14 => Op::ClearWriterIntent {
            key,
            owner,
            notify: true,
        },
        _ => {
            let keys = vec![key.to_vec(); usize::from(number % 3)];
            Op::Admin(AdminOp::Read(keys))
        }
    }
}

/// A server's reply to a command, in just enough detail for these tests.
fn reply(words: &[String]) -> String {
    let channel = |kind| format!(">3\r\n{}{}:1\r\n", bulk(kind), bulk(&words[1]));
    match (&*words[0], words.get(1)) {
        ("HELLO", _) => "%1\r\n+proto\r\n:3\r\n".to_owned(),
        ("TIME", _) => TIME.to_owned(),
        ("SET", _) => "+OK\r\n".to_owned(),
        ("ZADD", _) => ":1\r\n".to_owned(),
        ("GETRANGE", Some(key)) if key == "q:since" => bulk(MARKER),
        ("GETRANGE", _) => bulk(&text(owner(1))),
        ("SUBSCRIBE", _) => channel("subscribe"),
        ("UNSUBSCRIBE", _) => channel("unsubscribe"),
        ("EVALSHA", Some(sha)) if sha == Script::Observe.digest() => introduction(MARKER),
        ("EVALSHA", _) => ":1\r\n".to_owned(),
        ("EVAL", Some(text)) if text == Script::Observe.text() => introduction(MARKER),
        ("EVAL", _) => ":1\r\n".to_owned(),
        _ => "+PONG\r\n".to_owned(),
    }
}

const ERRORS: [&str; 6] = ["BUSY", "NOPERM", "OOM", "READONLY", "WRONGTYPE", "ERR"];

/// A connection to a server that may behave arbitrarily.
struct Chaos {
    bench: Bench,
    connected: bool,
    asked: u64,
    answers: Vec<RequestId>,
}

impl Chaos {
    fn step(&mut self, step: Step) {
        let bench = &mut self.bench;
        match step {
            Step::Op(numbers) => {
                for number in numbers {
                    let op = some(number, bench.now);
                    bench.ask(self.asked, op);
                    self.asked += 1;
                }
            }
            Step::Serve { piece, error } => {
                let mut replies = String::new();
                for (index, words) in bench.words().iter().enumerate() {
                    replies += &match error {
                        1.. if index % error == error - 1 => {
                            format!("-{} x\r\n", ERRORS[error % 6])
                        }
                        _ => reply(words),
                    };
                }
                let pieces = replies.as_bytes().chunks(piece);
                pieces.for_each(|piece| self.hear(piece));
            }
            Step::Say(bytes) => self.hear(&bytes),
            Step::Wait(millis) => bench.wait(Duration::from_millis(millis)),
            Step::Connect(works) => self.connect(works),
            Step::HangUp if self.connected => {
                bench.hang_up();
                self.connected = false;
            }
            Step::HangUp => {}
        }
        self.look();
    }

    /// Delivers bytes from the server, if the transport is connected.
    fn hear(&mut self, bytes: &[u8]) {
        self.look();
        if self.connected {
            self.bench.says_bytes(bytes);
        }
    }

    /// Collects the replies and checks the size of the send buffer, as one step of the transport.
    fn look(&mut self) {
        while let Some(event) = self.bench.node.poll_event() {
            if let Event::Reply { id, .. } = event {
                self.answers.push(id);
            }
        }
        assert!(self.bench.node.outgoing(self.bench.socket).len() < 2 << 20);
    }

    fn connect(&mut self, works: bool) {
        let before = self.bench.socket;
        self.bench.transport();
        if self.bench.socket != before {
            self.connected = works;
            if works {
                self.bench.node.connected(
                    self.bench.socket,
                    Credentials::default(),
                    self.bench.now,
                );
            } else {
                self.bench.hang_up();
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn each_request_is_answered_exactly_once_under_any_faults(ready in any::<bool>(), steps in steps()) {
        let mut chaos = Chaos {
            bench: if ready { Bench::ready() } else { Bench::new(0) },
            connected: ready,
            asked: 0,
            answers: Vec::new(),
        };
        steps.into_iter().for_each(|step| chaos.step(step));
        // The server goes down permanently, so all outstanding requests must fail.
        for _ in 0..20 {
            chaos.step(Step::HangUp);
            chaos.step(Step::Connect(false));
            chaos.step(Step::Wait(2000));
        }
        chaos.answers.sort_unstable();
        prop_assert_eq!(chaos.answers, (0..chaos.asked).collect::<Vec<_>>());
    }

    /// Replies produce the same events however they are split into reads.
    #[test]
    fn split_replies_give_the_same_events(
        numbers in prop::collection::vec(any::<u8>(), 1..30),
        piece in 1..100_usize,
    ) {
        let run = |piece| {
            let mut bench = Bench::ready();
            for (id, number) in (0..).zip(&numbers) {
                let op = some(*number, bench.now);
                bench.ask(id, op);
            }
            let replies: String = bench.words().iter().map(|words| reply(words)).collect();
            replies.as_bytes().chunks(piece).for_each(|piece| bench.says_bytes(piece));
            bench.events()
        };
        prop_assert_eq!(run(piece), run(usize::MAX));
    }
}
