use super::*;

fn ms(time: &str) -> u64 {
    time.parse::<Timestamp>().unwrap().as_millisecond() as u64
}

#[test]
fn finds_the_next_times() {
    let cases: [(&str, &str, &[&str]); 10] = [
        ("0 3 * * *", "2027-01-08T03:00:00Z", &["2027-01-09T03:00:00Z", "2027-01-10T03:00:00Z"]),
        ("*/5 * * * * *", "2027-01-08T03:00:04.999Z", &["2027-01-08T03:00:05Z", "2027-01-08T03:00:10Z"]),
        ("0 9 * * mon-fri", "2027-01-08T10:00:00Z", &["2027-01-11T09:00:00Z"]),
        ("@daily Asia/Tokyo", "2027-01-08T00:00:00Z", &["2027-01-08T15:00:00Z"]),
        ("CRON_TZ=America/New_York 0 3 * * *", "2027-01-08T00:00:00Z", &["2027-01-08T08:00:00Z"]),
        ("0 0 29 2 *", "2027-01-08T00:00:00Z", &["2028-02-29T00:00:00Z"]),
        // Berlin skips from 02:00 to 03:00 on 28 March, and repeats that hour on 31 October.
        (
            "30 2 * * * Europe/Berlin",
            "2027-03-27T12:00:00Z",
            &["2027-03-28T01:00:00Z", "2027-03-29T00:30:00Z"],
        ),
        (
            "30 2,14 * * * Europe/Berlin",
            "2027-10-30T20:00:00Z",
            &["2027-10-31T00:30:00Z", "2027-10-31T13:30:00Z"],
        ),
        (
            "30 * * * * Europe/Berlin",
            "2027-03-28T00:00:00Z",
            &["2027-03-28T00:30:00Z", "2027-03-28T01:30:00Z"],
        ),
        (
            "30 * * * * Europe/Berlin",
            "2027-10-31T00:00:00Z",
            &["2027-10-31T00:30:00Z", "2027-10-31T01:30:00Z"],
        ),
    ];
    for (text, from, times) in cases {
        let (schedule, mut now) = (text.parse::<Schedule>().unwrap(), ms(from));
        for time in times {
            now = schedule.after(now).unwrap();
            assert_eq!(now, ms(time), "{text}: {time}");
            assert_eq!(schedule.latest(now + 999), Some(now), "{text}: {time}");
        }
    }
}

#[test]
fn a_repeated_hour_has_no_second_time() {
    let schedule: Schedule = "30 2 * * * Europe/Berlin".parse().unwrap();
    assert_eq!(schedule.after(ms("2027-10-31T01:10:00Z")), Some(ms("2027-11-01T01:30:00Z")));
    assert_eq!(schedule.latest(ms("2027-10-31T01:40:00Z")), Some(ms("2027-10-31T00:30:00Z")));
}

#[test]
fn has_one_text_for_each_form() {
    for text in
        [" 0  3 * * *\tEurope/Berlin", "CRON_TZ=Europe/Berlin 0 3 * * *", "TZ=Europe/Berlin 0 3 * * *"]
    {
        assert_eq!(text.parse::<Schedule>().unwrap().as_str(), "0 3 * * * Europe/Berlin");
    }
}

#[test]
fn names_the_flaw() {
    let flaw = |text: &str| text.parse::<Schedule>().unwrap_err();
    for text in
        ["", "daily", "0 3 * *", "61 * * * *", "0 3 * * UTC", "0 0 3 * * * 2030", "@reboot", "é * * * *"]
    {
        assert!(matches!(flaw(text), Invalid::Expression(_)), "{text}: {}", flaw(text));
    }
    assert_eq!(flaw("0 3 * * * Europe/Berlim"), Invalid::Zone("Europe/Berlim".into()));
    assert_eq!(flaw("CRON_TZ=Mars 0 3 * * *"), Invalid::Zone("Mars".into()));
    assert_eq!(flaw("0 0 30 2 *"), Invalid::Never);
    assert_eq!(flaw(&"1,".repeat(200)), Invalid::TooLong);
}
