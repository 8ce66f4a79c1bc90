//! The commands that a Redis connection sends for each request, and how it reads their replies.

use super::*;

fn register(name: &str) -> String {
    String::from_utf8(register_key(PREFIX, &key(name))).unwrap()
}

/// Sends `op`, feeds the connection `replies` and an unchanged marker, and returns the resulting reply.
fn answer(op: Op, replies: &str) -> Reply {
    let mut bench = Bench::ready();
    bench.ask(7, op);
    bench.commands();
    bench.says(replies);
    bench.says(&bulk(MARKER));
    let answers = bench.answers();
    let [(7, reply)] = &answers[..] else {
        panic!("{answers:?}")
    };
    reply.clone()
}

const PROPOSAL: Option<u64> = Some(1280);

/// An error from inside a script, as Redis reports it before 7.0.
const WRAPPED: &str = "-ERR Error running script (call to f_1): @user_script:2: WRONGTYPE x\r\n";

#[test]
fn pipelined_grant_checks_the_owner_after_updating_the_fencing_counter() {
    let mut bench = Bench::ready();
    bench.ask(1, grant_with(PROPOSAL, false));
    bench.ask(2, grant());
    let owner = &text(owner(1));
    let set = ["SET", "q:{job}", owner, "NX", "PX", "1500"];
    let words = bench.words();
    assert_eq!(words[0], set);
    assert_eq!(
        words[1],
        ["ZADD", &register("job"), "GT", "CH", "1280", "t"]
    );
    assert_eq!(words[2], ["GETRANGE", "q:{job}", "0", "40"]);
    assert_eq!(words[3], set);
    assert_eq!(words[4], ["GETRANGE", "q:since", "0", "200"]);
    assert_eq!(words.len(), 5);
}

#[test]
fn grant_uses_the_script_before_redis_6_2() {
    let mut bench = Bench::new(0);
    bench.transport();
    bench
        .node
        .connected(bench.socket, Credentials::default(), bench.now);
    bench.commands();
    let without_zadd_gt = introduction(MARKER).replace(":1\r\n", ":0\r\n");
    bench.says(&format!("%1\r\n+proto\r\n:3\r\n{without_zadd_gt}{TIME}"));
    bench.ask(1, grant_with(PROPOSAL, false));
    let words = bench.words();
    assert_eq!(words[0][..2], ["EVAL", Script::Grant.text()]);
    let (register, owner) = (register("job"), text(owner(1)));
    assert_eq!(
        words[0][2..],
        ["2", "q:{job}", &register, &owner, "1500", "0", "1280"]
    );
    assert_eq!(words[1..], [["GETRANGE", "q:since", "0", "200"]]);
}

#[test]
fn replies_to_grant_by_commands_are_parsed() {
    let fenced = |replies: &str| answer(grant_with(PROPOSAL, false), replies);
    let (ours, theirs) = (bulk(&text(owner(1))), bulk(&text(owner(0xab))));
    let granted = |stored| Reply::Granted { stored };
    assert_eq!(fenced(&format!("+OK\r\n:1\r\n{ours}")), granted(PROPOSAL));
    assert_eq!(fenced(&format!("+OK\r\n:0\r\n{ours}")), granted(None));
    let held = |contender| Reply::Held {
        contender,
        left: None,
    };
    assert_eq!(
        fenced(&format!("$-1\r\n:1\r\n{theirs}")),
        held(Some(crate::proto::Owner::Holder(0xabab_abab)))
    );
    assert_eq!(fenced("_\r\n:0\r\n$0\r\n\r\n"), held(None));
    assert_eq!(answer(grant(), "+OK\r\n"), granted(None));
    assert_eq!(answer(grant(), "$-1\r\n"), held(None));
    for (replies, expected) in [
        // The key was taken or deleted before the register was raised.
        (format!("+OK\r\n:1\r\n{theirs}"), FaultKind::Register),
        ("+OK\r\n:1\r\n$0\r\n\r\n".to_owned(), FaultKind::Register),
        // Once the key is set, a later error must not count as a refusal, because the key needs a rollback.
        (
            format!("+OK\r\n-WRONGTYPE x\r\n{ours}"),
            FaultKind::Register,
        ),
        (format!("+OK\r\n-NOPERM x\r\n{ours}"), FaultKind::Permission),
        (
            "+OK\r\n:1\r\n-NOPERM x\r\n".to_owned(),
            FaultKind::Permission,
        ),
        (
            "-OOM x\r\n:1\r\n$0\r\n\r\n".to_owned(),
            FaultKind::OutOfMemory,
        ),
        // The key holds another program's value, which is not a lock.
        ("$-1\r\n:1\r\n$3\r\nfoo\r\n".to_owned(), FaultKind::NotALock),
        (
            "$-1\r\n:1\r\n-WRONGTYPE x\r\n".to_owned(),
            FaultKind::NotALock,
        ),
    ] {
        assert_eq!(kind(&fenced(&replies)), Some(expected), "{replies}");
    }
}

#[test]
fn replies_to_grant_by_script_are_parsed() {
    let fenced = |replies: &str| answer(grant_with(PROPOSAL, true), replies);
    let theirs = bulk(&text(owner(0xab)));
    let left = Some(Duration::from_millis(1200));
    let contender = Some(crate::proto::Owner::Holder(0xabab_abab));
    assert_eq!(fenced(":1408\r\n"), Reply::Granted { stored: Some(1408) });
    assert_eq!(
        answer(grant_with(None, true), ":0\r\n"),
        Reply::Granted { stored: None }
    );
    assert_eq!(
        fenced(&format!("*2\r\n{theirs}:1200\r\n")),
        Reply::Held { contender, left }
    );
    let everlasting = Reply::Held {
        contender,
        left: None,
    };
    assert_eq!(fenced(&format!("*2\r\n{theirs}:-1\r\n")), everlasting);
    for (replies, expected) in [
        ("-WRONGTYPE x\r\n", FaultKind::Register),
        (WRAPPED, FaultKind::Register),
        ("*2\r\n-WRONGTYPE x\r\n:1\r\n", FaultKind::NotALock),
        ("*2\r\n$0\r\n\r\n:1\r\n", FaultKind::NotALock),
        ("*1\r\n:1\r\n", FaultKind::Protocol),
    ] {
        assert_eq!(kind(&fenced(replies)), Some(expected), "{replies}");
    }
}

/// A fencing register can hold values outside the range of tokens, because Redis accepts `ZADD … inf`. The request must
/// then fail with a fault that names the register's key.
#[test]
fn out_of_range_fencing_counter_gives_an_error_naming_its_key() {
    let raise = Op::Raise {
        key: key("job"),
        owner: owner(1),
        to: 1280,
        past: false,
    };
    for op in [raise.clone(), grant_with(PROPOSAL, true)] {
        for number in [1 << 53, i64::MAX, i64::MIN, 0] {
            let Reply::Failed(fault) = answer(op.clone(), &format!(":{number}\r\n")) else {
                panic!("{number} was taken")
            };
            assert_eq!(fault.kind(), FaultKind::Register);
            assert!(
                fault.detail().unwrap().contains(&register("job")),
                "{fault}"
            );
        }
    }
    let last = (1 << 53) - 1;
    assert_eq!(
        answer(raise.clone(), &format!(":{last}\r\n")),
        Reply::Raised(Some(last))
    );
    assert_eq!(answer(raise, ":-1\r\n"), Reply::Raised(None));
}

#[test]
fn replies_to_extension_and_release_are_parsed() {
    let held = Reply::Held {
        contender: None,
        left: None,
    };
    for (number, reply) in [
        (1, Reply::Renewed),
        (2, Reply::Restored),
        (0, Reply::Absent),
        (-1, held),
    ] {
        assert_eq!(answer(extend(), &format!(":{number}\r\n")), reply);
    }
    assert_eq!(kind(&answer(extend(), ":3\r\n")), Some(FaultKind::Protocol));
    let released = |deleted, listeners| Reply::Released { deleted, listeners };
    for (reply, expected) in [
        (":0\r\n", released(false, 0)),
        (":1\r\n", released(true, 0)),
        (":7\r\n", released(true, 3)),
        ("-WRONGTYPE x\r\n", released(false, 0)),
        (WRAPPED, released(false, 0)),
    ] {
        let mut bench = Bench::ready();
        bench.ask(7, release(bench.now));
        assert_eq!(bench.commands(), ["EVAL"]);
        bench.says(reply);
        assert_eq!(bench.answers(), [(7, expected)]);
    }
}

#[test]
fn grant_uses_script_if_zadd_gt_or_node_time_is_unavailable() {
    let mut bench = Bench::new(0);
    bench.transport();
    bench
        .node
        .connected(bench.socket, Credentials::default(), bench.now);
    let old = introduction(MARKER).replace(":1\r\n", ":0\r\n");
    bench.says(&format!("-ERR unknown command\r\n{old}{TIME}"));
    bench.commands();
    bench.ask(1, grant_with(PROPOSAL, false));
    assert_eq!(bench.commands(), ["EVAL", "GETRANGE"]);
    bench.ask(2, grant());
    assert_eq!(bench.commands(), ["SET", "GETRANGE"]);
    let mut bench = Bench::ready();
    bench.ask(1, grant_with(Some(0), false));
    let words = bench.words();
    assert_eq!(words[0][1], Script::Grant.text());
    let keys = ["2", "q:{job}", &register("job")];
    assert_eq!(words[0][2..5], keys);
    assert_eq!(words[0][5..], [&text(owner(1)), "1500", "0", "0"]);
}

#[test]
fn notifications_arrive_only_for_subscribed_keys() {
    let mut bench = Bench::ready();
    let push = |kind: &str, name: &str, last: &str| {
        let (kind, channel) = (bulk(kind), bulk(&format!("q:{{{name}}}")));
        format!(">3\r\n{kind}{channel}{last}")
    };
    bench.ask(1, Op::Subscribe { key: key("job") });
    assert_eq!(bench.words(), [["SUBSCRIBE", "q:{job}"]]);
    assert_eq!(bench.answers(), [(1, Reply::Done)]);
    bench.says(&push("subscribe", "job", ":1\r\n"));
    assert_eq!(bench.events(), [Event::Subscribed(key("job"))]);
    for (payload, notification) in [
        ("1 freed", Notification::Released),
        ("1 crowd 12", Notification::Crowd { listeners: 12 }),
        (
            "1 taken abababab 1500",
            Notification::Taken {
                contender: 0xabab_abab,
                left: Duration::from_millis(1500),
            },
        ),
        ("2 something new", Notification::Released),
    ] {
        bench.says(&push("message", "job", &bulk(payload)));
        let key = key("job");
        assert_eq!(bench.events(), [Event::Notification { key, notification }]);
    }
    bench.says(&push("message", "another", &bulk("1 freed")));
    bench.ask(2, Op::Unsubscribe { key: key("job") });
    assert_eq!(bench.words(), [["UNSUBSCRIBE", "q:{job}"]]);
    bench.says(&push("message", "job", &bulk("1 freed")));
    bench.says(&push("unsubscribe", "job", ":0\r\n"));
    assert_eq!(
        bench.events(),
        [Event::Reply {
            id: 2,
            reply: Reply::Done
        }]
    );
    // No request is in flight any more, so the next reply belongs to the next request.
    bench.ask(3, release(bench.now));
    bench.says(":1\r\n");
    assert_eq!(bench.answers().len(), 1);
}

#[test]
fn reconnect_restores_all_subscriptions() {
    let mut bench = Bench::ready();
    bench.ask(1, Op::Subscribe { key: key("b") });
    bench.ask(2, Op::Subscribe { key: key("a") });
    bench.ask(3, Op::Subscribe { key: key("c") });
    bench.commands();
    bench.wait(Duration::from_secs(1));
    bench.hang_up();
    bench.ask(4, Op::Unsubscribe { key: key("c") });
    bench.connect();
    assert_eq!(
        bench.words(),
        [["SUBSCRIBE", "q:{a}"], ["SUBSCRIBE", "q:{b}"]]
    );
}

#[test]
fn node_time_is_read_after_an_idle_time() {
    let mut bench = Bench::ready();
    bench.ask(1, grant());
    assert_eq!(bench.commands(), ["SET", "GETRANGE"]);
    bench.wait(Duration::from_millis(100));
    let sent = bench.now;
    bench.ask(2, grant());
    bench.ask(3, grant());
    assert_eq!(bench.commands(), ["TIME", "SET", "SET", "GETRANGE"]);
    bench.says(&format!("+OK\r\n{}{TIME}", bulk(MARKER)));
    let time = Duration::from_micros(2_000_000_050);
    assert_eq!(bench.events().pop(), Some(Event::Time { sent, time }));
}

#[test]
fn restores_share_a_fresh_clock_reading() {
    let mut bench = Bench::ready();
    bench.wait(Duration::from_millis(1));
    bench.ask(1, grant());
    bench.ask(2, extend());
    bench.ask(3, extend());
    assert_eq!(
        bench.commands(),
        ["SET", "TIME", "EVAL", "EVALSHA", "GETRANGE"]
    );
    // The grant waits for the marker, and the reading must not overtake it.
    bench.says(&format!("+OK\r\n{TIME}:2\r\n:1\r\n{}", bulk(MARKER)));
    let events = bench.events();
    assert!(
        matches!(
            events[..2],
            [Event::Reply { id: 1, .. }, Event::Time { .. }]
        ),
        "{events:?}"
    );
}

#[test]
fn admin_queries_await_connection_and_report_errors() {
    let mut bench = Bench::new(0);
    let read = |keys: &[&str]| {
        let keys = keys.iter().map(|name| key(name).to_vec());
        Op::Admin(AdminOp::Read(keys.collect()))
    };
    bench.ask(1, read(&["a", "b"]));
    bench.ask(2, read(&[]));
    bench.ask(3, Op::Admin(AdminOp::Time));
    assert_eq!(bench.events(), []);
    bench.connect();
    let one = ["GETRANGE", "PTTL", "GETRANGE", "ZCARD"];
    assert_eq!(
        bench.commands(),
        [&one[..], &one, &["TIME", "GETRANGE"]].concat()
    );
    bench.says("$0\r\n\r\n:-2\r\n$0\r\n\r\n:0\r\n");
    // This error would end the connection if it answered a lock request.
    bench.says("-READONLY x\r\n:-2\r\n$0\r\n\r\n:0\r\n+what\r\n");
    bench.says(&bulk(MARKER));
    let refused = KeyState::Failed(Fault::new(FaultKind::ReadOnly, "READONLY"));
    let expected = [
        (2, AdminReply::Keys(vec![])),
        (1, AdminReply::Keys(vec![KeyState::Absent, refused])),
        (3, AdminReply::Time(None)),
    ];
    let expected = expected.map(|(id, answer)| (id, Reply::Admin(Box::new(Ok(answer)))));
    assert_eq!(bench.answers(), expected);
    assert_eq!(bench.events(), []);
}

#[test]
fn server_errors_map_to_fault_kinds() {
    use FaultKind::*;
    for (error, expected) in [
        ("NOPERM x", Permission),
        ("LOADING x", Loading),
        ("CLUSTERDOWN x", NotServing),
        ("MASTERDOWN x", NotServing),
        ("TRYAGAIN x", NotServing),
        ("BUSY x", Busy),
        ("OOM x", OutOfMemory),
        ("MISCONF x", Misconfigured),
        ("NOREPLICAS x", Misconfigured),
        ("MOVED 1 x", WrongSlot),
        ("ERR x", ServerError),
        // Errors from inside a script, in the formats before and since Redis 7.0.
        (
            "ERR Error running script (call to f_1): @user_script:1: -OOM command not",
            OutOfMemory,
        ),
        (
            "ERR The user executing the script can't run this command",
            Permission,
        ),
        (
            "ERR ACL failure in script: User x has no permissions",
            Permission,
        ),
    ] {
        assert_eq!(
            kind(&answer(extend(), &format!("-{error}\r\n"))),
            Some(expected),
            "{error}"
        );
    }
}

/// A waiter that subscribes after a watcher of the same key would otherwise poll for lack of a confirmation.
#[test]
fn second_subscriber_is_confirmed_without_a_command() {
    let mut bench = Bench::ready();
    bench.ask(1, Op::Subscribe { key: key("job") });
    let channel = bulk(&bench.words()[0][1]);
    bench.says(&format!(">3\r\n{}{channel}:1\r\n", bulk("subscribe")));
    bench.events();
    bench.ask(2, Op::Subscribe { key: key("job") });
    assert!(bench.commands().is_empty());
    assert!(bench.events().contains(&Event::Subscribed(key("job"))));
}

#[test]
fn request_during_a_slow_lookup_names_it() {
    let mut bench = Bench::new(0);
    bench.node.on_slow_lookup();
    bench.ask(1, grant());
    assert_eq!(bench.answers(), [(1, Reply::NotSent(Fault::slow_lookup()))]);
}
