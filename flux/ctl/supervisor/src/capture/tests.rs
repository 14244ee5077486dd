use super::secrets::Secrets;
use super::store::{ENDED_MAX, KEPT_BYTES, LINE_BYTES_MAX, Origin, Store, Stream};

fn open(store: &Store, name: &str) -> u64 {
    let secrets = Secrets::among([("SECRET_KEY", "hunter2-hünter3")]);
    store.open(Origin { name: name.into(), version: "v1".into(), secrets })
}

/// Reads all pages, and returns the lines of the copy `name` and the number of lost bytes.
fn read(store: &Store, name: &str, bytes_max: usize) -> (String, u64) {
    let (mut text, mut lost, mut position) = (String::new(), 0, 0);
    loop {
        let page = store.page(position, bytes_max);
        assert!(serde_json::to_vec(&page).expect("plain data").len() < 3 * bytes_max);
        lost += page.entries.iter().map(|entry| entry.lost_bytes).sum::<u64>();
        text.extend(page.entries.iter().filter(|it| it.copy == name).flat_map(|it| [it.text.as_str(), "\n"]));
        if page.next == page.end {
            return (text, lost);
        }
        position = page.next;
    }
}

#[test]
fn values_that_look_like_secrets_are_masked() {
    for (name, value, output, expected) in [
        ("SECRET_KEY_BASE", "abcd", "abcd, abcd", "[masked], [masked]"),
        ("PGPASSWORD", r#"a"b'c\d"#, r#"a\"b'c\\d a"b\'c\\d a%22b%27c%5Cd"#, "[masked] [masked] [masked]"),
        ("apiKey", "abcd", "\x1b[1mab\x1b[0mcd\x07\r", "[masked]\u{fffd}"),
        ("DATABASE_URL", "pg://app:p%40ss@db/x?a=b@c", "app p%40ss p@ss", "app [masked] [masked]"),
        ("CACHE", "redis://:pa/ss@db", "redis://:pa/ss@db", "redis://:[masked]@db"),
        ("DB", "Server=main;Pwd=abcd", "main abcd", "main [masked]"),
        ("JAVA_OPTS", "-Xmx1g -Ddb.password=abcd", "-Xmx1g abcd", "-Xmx1g [masked]"),
        ("APP_JSON", r#"{"db": {"user": "shop", "password": "abcd"}}"#, "shop abcd", "shop [masked]"),
        ("TLS", "-----BEGIN PRIVATE KEY-----\r\nabcd\r\nefgh", "abcd\nefgh", "[masked]\n[masked]"),
        ("DATABASE", "app:hunter2@tcp(db:3306)/app", "app:hunter2@tcp(db:3306)", "app:[masked]@tcp(db:3306)"),
        ("MAIN", "jdbc:oracle:thin:app/hunter2@db:1521/x", "app/hunter2@db", "app/[masked]@db"),
        ("DB_CONNECT", "app/hunter2@db", "app hunter2", "app [masked]"),
        ("MAIN", "Server=db; Password = hun ter&2;", "Password = hun ter&2;", "Password = [masked];"),
        ("MAIN", "Server=db;Pwd={hun;ter2}", "db hun;ter2", "db [masked]"),
        ("MAIN", "host=db password='hun ter2' user=app", "hun ter2 user=app", "[masked] user=app"),
        ("HEADERS", "Authorization=Bearer hunter2,a=b", "Bearer: hunter2", "Bearer: [masked]"),
        ("HEADERS", "Authorization=Basic%20hunter2", "hunter2", "[masked]"),
        ("HEADERS", "X-Api-Key: hunter2", "hunter2", "[masked]"),
        ("AUTHORIZATION", "Bearer hunter2", "hunter2", "[masked]"),
        ("REDIS_ARGS", "--requirepass hunter2 --port 6379", "hunter2 6379", "[masked] 6379"),
        ("PASSWORD", "a/b+c&d e", "<a/b%2Bc%26d%20e> <a%2fb%2bc%26d+e>", "<[masked]> <[masked]>"),
        ("PASSWORD", "a/b+c&d e", r"<a\/b+c&d e> <a/b+c\u0026d e>", "<[masked]> <[masked]>"),
        ("PASSWORD", "a<b&c'd", "a&lt;b&amp;c&#39;d a&lt;b&amp;c&#x27;d", "[masked] [masked]"),
        (
            "PASSWORD",
            "pä🔑ss",
            r"é p\u00e4\ud83d\udd11ss p\xc3\xa4\xf0\x9f\x94\x91ss é",
            "é [masked] [masked] é",
        ),
        ("PAYMENTS", "live_51Habcdefghijklmnop", "live_51Habcdefghijklmnop", "[masked]"),
    ] {
        assert_eq!(Secrets::among([(name, value)]).mask(output.as_bytes(), false), expected, "{name}");
    }
    assert_eq!(
        Secrets::among([("A_KEY", "abcdef"), ("B_KEY", "cdefgh")]).mask(b"abcdefgh!", false),
        "[masked]!"
    );
    for (name, value) in [
        ("PWD", "/srv/web"),
        ("TOKEN_FILE", "/run/token"),
        ("SESSION_COOKIE_SECURE", "True"),
        ("GIT_AUTHOR", "somebody"),
        ("API_KEY", ""),
        ("AUTH_SERVER_HOST", "auth:8080"),
        ("UPSTREAM", "http://auth:8080/"),
        ("IMAGE", "registry.test/shop@sha256:abcd"),
        ("CONTACT_URL", "mailto:sales@shop.test"),
        ("PAY_URL", "http://127.0.0.1:8000/pay"),
        ("FLUX_VERSION", "v1-20250101T120000Z-abcdef"),
    ] {
        assert_eq!(Secrets::among([(name, value)]).mask(value.as_bytes(), true), value, "{name}");
    }
}

#[test]
fn secret_is_masked_wherever_a_write_or_the_line_limit_divides_it() {
    let secret = "hunter2-hünter3\n".as_bytes();
    for at in 1..secret.len() {
        let store = Store::default();
        let id = open(&store, "a");
        store.record(id, Stream::Output, &secret[..at]);
        store.record(id, Stream::Error, b"between\n");
        assert!(!(store.last_lines(id) + &read(&store, "a", 9_000).0).contains("hunt"));
        store.record(id, Stream::Output, &secret[at..]);
        assert_eq!(store.last_lines(id), "between\n[masked]\n");
        store.record(id, Stream::Output, &vec![b'.'; LINE_BYTES_MAX - at]);
        store.record(id, Stream::Output, &[secret, b"next\nlast".as_slice()].concat());
        let text = read(&store, "a", 99_000).0.replace('.', "");
        assert!(text.ends_with(" [cut]\nnext\nlast\n") && !text.contains("hunt"), "{text}");
    }
}

#[test]
fn each_copy_keeps_its_last_lines_whatever_the_size_of_writes_and_pages() {
    let written: String = (0..60_000).map(|number| format!("\"{number}\"\n")).collect();
    for (write_bytes, page_bytes) in [(97, 10_000), (5_000, 256 << 10), (64 << 10, 10_000)] {
        let store = Store::default();
        let (quiet, busy) = (open(&store, "quiet"), open(&store, "busy"));
        store.record(quiet, Stream::Output, b"first\n\n");
        written.as_bytes().chunks(write_bytes).for_each(|data| store.record(busy, Stream::Output, data));
        store.record(quiet, Stream::Output, b"last");
        store.finish(quiet, Stream::Output);
        let (kept, lost) = read(&store, "busy", page_bytes);
        assert!(kept == written[lost as usize..] && (KEPT_BYTES..KEPT_BYTES + 4_096).contains(&kept.len()));
        assert_eq!(read(&store, "quiet", page_bytes).0, "first\n\nlast\n");
        assert_eq!(store.last_lines(busy), written[written.len() - 20 * 8..]);
    }
}

#[test]
fn last_lines_have_the_exception_that_later_output_would_hide() {
    for later in 0..150 {
        let store = Store::default();
        let id = open(&store, "a");
        let cause = "  File \"wsgi.py\", line 17\n    connect()\n    ^^^\nRuntimeError: no database\n";
        let output =
            ["start\n".repeat(30), cause.into(), "  frame\n".repeat(later), "halt\n".into()].concat();
        output.split_inclusive('\n').for_each(|line| store.record(id, Stream::Error, line.as_bytes()));
        let shown = store.last_lines(id);
        assert!(shown.contains(cause) && shown.ends_with("halt\n"), "{shown}");
        assert_eq!((shown.lines().count(), shown.contains("[...]")), (20, later > 15), "{shown}");
    }
}

#[test]
fn only_the_copies_that_ended_last_are_kept() {
    for (lines, expected) in [(1, ENDED_MAX), (KEPT_BYTES, 4)] {
        let store = Store::default();
        let ids: Vec<u64> = (0..40).map(|_| open(&store, "a")).collect();
        for id in &ids[1..] {
            store.record(*id, Stream::Error, &b"\n".repeat(lines));
            store.close(*id);
        }
        let kept: Vec<u64> = ids.iter().copied().filter(|id| store.has(*id)).collect();
        assert_eq!(kept, [&ids[..1], &ids[40 - expected..]].concat());
    }
}
