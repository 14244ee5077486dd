//! Fuzzes the reader of `htpasswd` files: it must not panic, and may accept only users that are in the text.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[allow(dead_code)]
#[path = "../src/policy/htpasswd.rs"]
mod htpasswd;

fuzz_target!(|bytes: &[u8]| {
    let text = String::from_utf8_lossy(bytes);
    let file = htpasswd::parse(&text);
    for (name, hash) in &file.hashes {
        assert!(!name.is_empty() && !name.contains(char::is_control) && text.contains(name.as_str()));
        assert!(hash.len() == 60 && hash.starts_with("$2") && text.contains(hash.as_str()));
    }
    // The accepted users, written out again, are a valid file.
    let lines: String = file.hashes.iter().map(|(name, hash)| format!("{name}:{hash}\n")).collect();
    let again = htpasswd::parse(&lines);
    assert!(again.hashes == file.hashes && again.problems.is_empty());
});
