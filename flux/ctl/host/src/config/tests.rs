use std::process::Command;

use super::invitation::Invitation;
use super::lines::with_line;
use super::service_files::{env_file, user_part};
use super::shared::Shared;

fn invitation() -> Invitation {
    let Ok(mut invitation) = Invitation::generate() else { panic!("no random numbers") };
    invitation.ca_sha256 = [7; 32];
    invitation.endpoints = vec!["https://10.0.0.1:8081".to_owned(), "https://[fd00::2]:8081".to_owned()];
    invitation
}

#[test]
fn invitation_survives_pasting_and_every_mistake_is_noticed() {
    let own = invitation();
    let text = own.text();
    let wrapped = format!("{}\r\n  {}", &text[..70], &text[70..]);
    for pasted in [text.clone(), wrapped, format!("\u{feff}registryctl join '{text}'\n")] {
        let parsed = Invitation::parse(&pasted).unwrap_or_else(|_| panic!("not an invitation"));
        assert_eq!(
            (parsed.secret(), parsed.ca_sha256, parsed.endpoints),
            (own.secret(), own.ca_sha256, own.endpoints.clone())
        );
    }
    for at in 0..text.len() {
        let other = if &text[at..=at] == "A" { "B" } else { "A" };
        for wrong in [format!("{}{other}{}", &text[..at], &text[at + 1..]), text[..at].to_owned()] {
            let (code, message, _) = Invitation::parse(&wrong).err().expect("an error").explain(&[]);
            assert!(code == 2 && message.contains("mistyped"), "{message}");
        }
    }
}

#[test]
fn only_the_invitation_opens_the_settings() {
    let (own, shared) =
        (invitation(), Shared { sealing_key: "the sealing key".to_owned(), ..Shared::default() });
    let sealed = own.request(Some(&shared)).unwrap_or_else(|_| panic!("no request")).sealed;
    assert!(!String::from_utf8_lossy(&sealed).contains("sealing"));
    assert_eq!(own.open(&sealed).expect("the settings").sealing_key, shared.sealing_key);
    assert!(invitation().open(&sealed).is_none());
}

#[test]
fn arguments_reach_the_program_as_they_were_given() {
    let kept = [
        "two words",
        "it's",
        "\"quoted\"",
        "back\\slash",
        "$HOME",
        "$PORTAL",
        "`id`",
        "",
        "*",
        "a;b",
        "%i",
        "é\nx",
    ];
    let command = [&["printf", "%s|"][..], &kept, &["$PORT", ":${PORT}"]].concat();
    let text =
        env_file(&command.into_iter().map(str::to_owned).collect::<Vec<_>>(), true, &[], "OWN=1\n", "");
    let script = format!("{text}exec /bin/sh -c \"exec ${{COMMAND}}\"");
    let output = Command::new("sh").args(["-c", &script]).env("PORT", "80").output().expect("sh runs");
    assert_eq!(String::from_utf8_lossy(&output.stdout), format!("{}|80|:80|", kept.join("|")));
    assert_eq!(user_part(&text.replace('\n', "\r\n")).as_deref(), Some("OWN=1\n"));
    assert_eq!(user_part("COMMAND=true\n"), None);
}

#[test]
fn refresh_replaces_only_a_value_on_one_line() {
    for (text, adds, expected) in [
        ("a: 1\nurl: old\nb: 2\n", false, Some("a: 1\nurl: new\nb: 2\n")),
        ("url: [a, b]\r\nb: 2\r\n", false, Some("url: new\r\nb: 2\r\n")),
        ("url:\n  - a\n", true, None),
        ("url: [a,\n  b]\n", true, None),
        ("url: a # Keep.\n", true, None),
        ("a: 1", true, Some("a: 1\nurl: new\n")),
        ("a: 1\n", false, None),
    ] {
        assert_eq!(with_line(text, "url: ", "new", adds).as_deref(), expected, "{text:?}");
    }
}
