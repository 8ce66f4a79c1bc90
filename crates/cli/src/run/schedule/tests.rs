use super::*;

fn time(text: &str) -> SystemTime {
    text.parse::<Timestamp>().unwrap().try_into().unwrap()
}

/// The first `N` scheduled times after `from`, as local times of `zone` in `format`.
fn times<const N: usize>(expression: &str, zone: &str, from: &str, format: &str) -> [String; N] {
    let schedule = Schedule::new(expression, Some(zone)).unwrap();
    let mut last = time(from);
    [(); N].map(|()| {
        let before = last;
        last = schedule.after(before).unwrap();
        // The search backwards must agree with the search forwards.
        let tick = |now| schedule.tick(now, Duration::ZERO).unwrap().time;
        assert_eq!(tick(last), last, "{expression}");
        assert!(
            tick(last - Duration::from_secs(1)) <= before,
            "{expression}"
        );
        schedule.zoned(last).unwrap().strftime(format).to_string()
    })
}

/// Checks the first four days on which each expression fires in 2027, which begins on a Friday.
#[test]
fn schedule_day_fields_follow_crontab_rules() {
    for (expression, days) in [
        ("0 3 * * 1-5", ["01", "04", "05", "06"]),
        ("0 3 * * MON-fri", ["01", "04", "05", "06"]),
        ("0 3 * * 0", ["03", "10", "17", "24"]),
        ("0 3 * * 7", ["03", "10", "17", "24"]),
        ("0 3 * * 6-7", ["02", "03", "09", "10"]),
        ("0 3 */10 jan *", ["01", "11", "21", "31"]),
        // If both day fields are restricted, a day needs to match only one of them.
        ("30 4 2,13 * 5", ["01", "02", "08", "13"]),
        // If a day field starts with a star, a day must match both day fields.
        ("0 3 */2 * 1", ["11", "25", "01", "15"]),
        ("0 3 1-7 * */7", ["03", "07", "07", "04"]),
        // The forms of Kubernetes.
        ("0 3 2/10 * ?", ["02", "12", "22", "02"]),
        ("0 3 ? * 1/2", ["01", "04", "06", "08"]),
        ("0 3 * feb/6 SUN/3,1", ["01", "03", "06", "07"]),
        ("@weekly", ["03", "10", "17", "24"]),
    ] {
        let found = times(expression, "UTC", "2027-01-01T00:00:00Z", "%d");
        assert_eq!(found, days, "{expression}");
    }
}

/// In Berlin the hour from 02:00 to 03:00 is skipped on 28 March 2027, and occurs twice on 31 October. A job with a
/// fixed time must run once on both days, while an hourly job follows the hours that really occur.
#[test]
fn schedule_handles_daylight_saving_changes_like_cron() {
    let (spring, autumn) = ("2027-03-28T01:00:00+01:00", "2027-10-31T01:00:00+02:00");
    for (expression, from, expected) in [
        ("30 2 * * *", spring, ["28 03:00+0200", "29 02:30+0200"]),
        ("30 2 * * *", autumn, ["31 02:30+0200", "01 02:30+0100"]),
        (
            "30 0-23/2 * * *",
            spring,
            ["28 03:00+0200", "28 04:30+0200"],
        ),
        ("30 2,14 * * *", autumn, ["31 02:30+0200", "31 14:30+0100"]),
        ("30 * * * *", spring, ["28 01:30+0100", "28 03:30+0200"]),
        ("0 * * * *", autumn, ["31 02:00+0200", "31 02:00+0100"]),
        ("@hourly", autumn, ["31 02:00+0200", "31 02:00+0100"]),
    ] {
        let found = times(expression, "Europe/Berlin", from, "%d %H:%M%z");
        assert_eq!(found, expected, "{expression}");
    }
}

#[test]
fn run_belongs_to_previous_cron_time_unless_just_before_the_next() {
    for (expression, now, tick, is_late) in [
        ("0 3 * * *", "05T02:58:59.9", "04T03:00", true),
        ("0 3 * * *", "05T02:59:00", "05T03:00", false),
        ("0 3 * * *", "05T03:00:00.4", "05T03:00", false),
        ("0 3 * * *", "05T03:10:00", "05T03:00", false),
        ("0 3 * * *", "05T03:15:00", "05T03:00", true),
        ("0 3 1 * *", "07T03:00:00", "01T03:00", true),
        ("5/15 1/6 * * ?", "05T07:50:00", "05T07:50", false),
        ("0 3 * * *", "05T23:00:00", "05T03:00", true),
        ("0 3 * * 1-5", "10T12:00:00", "08T03:00", true),
        ("* * * * *", "05T03:00:44", "05T03:00", true),
        ("* * * * *", "05T03:00:45", "05T03:01", false),
    ] {
        let schedule = Schedule::new(expression, Some("UTC")).unwrap();
        let found = schedule.tick(time(&format!("2027-01-{now}Z")), DEFAULT_EARLY);
        let time = time(&format!("2027-01-{tick}:00Z"));
        let found = found.map(|tick| (tick.time, tick.late_by.is_some()));
        assert_eq!(found, Some((time, is_late)), "{expression} at {now}");
    }
}

#[test]
fn invalid_expressions_and_zones_are_refused() {
    for expression in [
        "",
        "0 3 * *",
        "0 0 3 * * *",
        "60 * * * *",
        "*/0 * * * *",
        "60/5 * * * *",
        "0/0 * * * *",
        "/5 * * * *",
        "@every 1h",
        "@reboot",
    ] {
        let error = Schedule::new(expression, None).err().expect(expression);
        assert!(error.starts_with("--schedule"), "{error}");
    }
    let error = Schedule::new("0 3 * * *", Some("Berlin")).err().unwrap();
    assert!(error.starts_with("--time-zone"), "{error}");
    let never = Schedule::new("0 3 31 2 *", Some("UTC")).unwrap();
    assert_eq!(never.tick(SystemTime::now(), DEFAULT_EARLY), None);
}
