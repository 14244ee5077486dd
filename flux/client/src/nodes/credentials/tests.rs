use std::fs;

use super::*;

fn denial() -> Error {
    Error::from_registry("UNAUTHENTICATED", Code::Internal, "the token is unknown")
}

fn load(token: TokenSource) -> Result<Credentials, Error> {
    Sources { token: Some(token), ..Sources::default() }.load(false)
}

#[test]
fn variations_of_a_token_file_give_the_same_token() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("token");
    for text in ["abc", "abc\n", "\u{feff}abc\r\n", "\n  abc \t\n\n", "# the web service\nabc\nsecond\n"] {
        fs::write(&path, text).expect("a write");
        assert_eq!(&*TokenFile::open(&path).expect("a token").current(), "abc", "{text:?}");
        let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(&path, utf16).expect("a write");
        assert_eq!(&*TokenFile::open(&path).expect("a token").current(), "abc", "{text:?} in UTF-16");
    }
}

#[test]
fn invalid_tokens_are_rejected_without_being_quoted() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("token");
    let long = "hunter2".repeat(200);
    let cases = [
        (" \n", "is empty"),
        ("Bearer hunter2", "contains white space"),
        ("hunter2\u{e9}", "not printable ASCII"),
        (&long, "longer than 1024 bytes"),
    ];
    for (text, flaw) in cases {
        fs::write(&path, text).expect("a write");
        for source in [TokenSource::File(path.clone()), TokenSource::Value(Secret(text.to_owned()))] {
            let error = load(source).expect_err("an invalid token").to_string();
            assert!(error.contains(flaw) && !error.contains("hunter2"), "{error}");
        }
    }
    let error = TokenFile::open("hunter2".repeat(6)).expect_err("no such file").to_string();
    assert!(error.contains("looks like a token") && !error.contains("hunter2"), "{error}");
}

#[tokio::test]
async fn denial_rereads_the_file_and_a_missing_file_keeps_the_token() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("token");
    fs::write(&path, "first").expect("a write");
    let credentials = load(TokenSource::File(path.clone())).expect("a token");
    let first = credentials.bearer();
    let unchanged = credentials.after_denial(&first, denial()).expect_err("the same token");
    assert!(unchanged.to_string().contains(&path.display().to_string()), "{unchanged}");

    fs::write(&path, "second").expect("a write");
    credentials.check_token_file().await;
    let second = credentials.after_denial(&first, denial()).expect("another token");
    assert_eq!(second, Bearer::new("second"));

    fs::remove_file(&path).expect("a removal");
    credentials.check_token_file().await;
    let missing = credentials.after_denial(&second, denial()).expect_err("no file");
    assert!(missing.to_string().contains("cannot read the token file"), "{missing}");
    assert_eq!((missing.code(), credentials.bearer()), (Code::Unauthenticated, second));
}

#[test]
fn debug_output_has_no_token() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("token");
    fs::write(&path, "hunter2").expect("a write");
    let builder = || crate::Client::builder(["127.0.0.1:1"]);
    for builder in [builder().token("hunter2"), builder().token_file(&path)] {
        let before = format!("{builder:?}");
        let after = format!("{:?}", builder.build().expect("a client"));
        assert!(!before.contains("hunter2") && !after.contains("hunter2"), "{before} {after}");
    }
}

#[test]
fn denial_points_out_a_file_name_that_was_given_as_the_token() {
    // The test runs in the package's directory.
    for (token, is_file) in
        [("web.token", true), ("Cargo.toml", true), ("./secret", true), ("/hunter2+A=", false)]
    {
        let credentials = load(TokenSource::Value(Secret(token.to_owned()))).expect("a valid form");
        let error =
            credentials.after_denial(&credentials.bearer(), denial()).expect_err("denied").to_string();
        assert!(error.contains("looks like a file") == is_file && !error.contains(token), "{error}");
    }
}
