use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn servers(list: u8) -> impl Iterator<Item = u8> {
    (0..8).filter(move |server| list >> server & 1 == 1)
}

/// A client of the servers whose bits are set in `list`. Each client has addresses of its own for them.
fn client(id: &str, list: u8) -> SharedSettings {
    let member = |server| Member {
        name: format!("{id}-{server}:6379"),
        process: Some(format!("p{server}")),
    };
    SharedSettings {
        id: id.into(),
        max_ttl: 60 * SECOND,
        drift_factor: 0.01,
        safe_delay: Duration::from_millis(61_600),
        restart_delay: 62 * SECOND,
        restart_guard: "auto".into(),
        fencing: true,
        plain_keys: false,
        nodes: servers(list).map(member).collect(),
    }
}

fn stored(settings: &SharedSettings) -> Vec<Entry> {
    let Announcement { id, text, .. } = settings.announcement();
    Entry::decode_all(
        format!("{id} 1000 5000 67000 {text}\n").as_bytes(),
        9 * SECOND,
    )
}

/// The views of the servers in `ours`, of which those in `written` have the entry of `other`.
fn views(ours: u8, other: &SharedSettings, written: u8) -> Vec<NodeView> {
    let view = |server: u8| NodeView {
        entries: Some(if written >> server & 1 == 1 {
            stored(other)
        } else {
            Vec::new()
        }),
        data_age: Duration::ZERO,
        has_vote: true,
    };
    servers(ours).map(view).collect()
}

#[test]
fn entry_round_trips() {
    let mut settings = client("a", 0b111);
    settings.nodes[0] = Member::new("unix:/run/a b=c\n.sock");
    let expected = Entry {
        settings: settings.clone(),
        first_seen: 8 * SECOND,
        last_seen: 4 * SECOND,
        expires_in: 58 * SECOND,
    };
    assert_eq!(stored(&settings), [expected]);
}

#[test]
fn unreadable_lines_are_left_out() {
    let good = "a 1 1 2 1 60000 1e-2 61600 62000 auto true false n=p";
    assert_eq!(Entry::decode_all(good.as_bytes(), SECOND).len(), 1);
    for (from, to) in [("2 1", "2 2"), (" n=p", ""), ("n=p", "n"), ("60000", "-1")] {
        assert_eq!(
            Entry::decode_all(good.replace(from, to).as_bytes(), SECOND),
            []
        );
    }
}

/// Tries all pairs of overlapping lists of six servers, and all ways of dividing the servers between two holders.
#[test]
fn lists_are_reported_exactly_if_they_allow_two_holders() {
    let is_majority = |part: u8, list: u8| 2 * (part & list).count_ones() > list.count_ones();
    for ours in 1..64 {
        for theirs in (1..64).filter(|theirs| ours & theirs != 0) {
            let is_unsafe =
                (0..64).any(|part| is_majority(part, ours) && is_majority(!part, theirs));
            let found = client("a", ours).disagreements(&views(ours, &client("b", theirs), theirs));
            assert_eq!(found.len(), usize::from(is_unsafe), "{ours:b} {theirs:b}");
        }
    }
}

/// Both clients use the same three servers, but the first server lacks the other client's entry.
#[test]
fn missing_entry_is_no_other_list() {
    let (ours, mut theirs) = (client("a", 0b111), client("b", 0b111));
    let in_flight = views(0b111, &theirs, 0b110);
    theirs.nodes[0].set_run_id(None);
    let unreachable = views(0b111, &theirs, 0b110);
    theirs.nodes[0].set_run_id(Some("old"));
    let exchanged = views(0b111, &theirs, 0b110);
    assert_eq!(ours.disagreements(&exchanged).len(), 1);
    let (mut restarted, mut unread) = (exchanged.clone(), exchanged);
    restarted[0].has_vote = false;
    unread[0].entries = None;
    for views in [in_flight, unreachable, restarted, unread] {
        assert_eq!(ours.disagreements(&views), []);
    }
}

#[test]
fn default_guard_of_one_node_is_not_called_off() {
    let mut single = client("b", 0b1);
    single.restart_guard = "off".into();
    let mut strict = client("a", 0b1);
    strict.restart_guard = "strict".into();
    let found = strict.disagreements(&views(0b1, &single, 0b1));
    assert_eq!(found[0].theirs, "at most one ttl (one node)");
}

#[test]
fn growth_from_one_node_is_no_difference_of_guards() {
    let unguarded = |list| SharedSettings {
        restart_guard: "off".into(),
        ..client("b", list)
    };
    let differences = |ours: &SharedSettings, list, other: &SharedSettings| {
        // The other client's entry is on the first node, and both clients are active.
        let mut views = views(list, other, 0b1);
        let mut own = stored(ours);
        own[0].first_seen = 60 * SECOND;
        views[0].entries.as_mut().unwrap().extend(own);
        let found = ours.disagreements(&views);
        Vec::from_iter(
            found
                .iter()
                .map(|found| (found.setting, found.is_dangerous)),
        )
    };
    let (one, two) = (unguarded(0b1), client("a", 0b11));
    assert_eq!(differences(&two, 0b11, &one), [("nodes", false)]);
    assert_eq!(differences(&one, 0b1, &two), [("nodes", false)]);
    assert_eq!(
        differences(&client("a", 0b111), 0b111, &one),
        [("nodes", true)]
    );
    assert_eq!(
        differences(&two, 0b11, &unguarded(0b11)),
        [("restart_guard", true)]
    );
}
