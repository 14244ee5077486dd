//! Reading token files and pipes, and writing through what a path leads to.

use std::fs;
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::thread;

use flux_input::file::{self, Streams};
use flux_input::output::{self, Destination, Replacement};
use flux_input::token::{self, Flaw};

use crate::fifo;

fn tokens(bytes: &[u8]) -> Vec<(usize, Result<String, Flaw>)> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, bytes).expect("written");
    let lines = token::read(file.path()).expect("readable");
    lines.iter().map(|line| (line.number, line.token().map(str::to_owned))).collect()
}

#[test]
fn variations_of_a_token_file_give_the_same_tokens() {
    let text = "# café\n a#b # until May\n\n\u{feff}cd\u{200b}\n";
    let utf16 =
        |text: &str, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    for bytes in [
        text.into(),
        text.replace('\n', "\r").into_bytes(),
        b"# caf\xe9\na#b\n\t#cd\ncd".to_vec(),
        utf16(&windows, u16::to_le_bytes),
        utf16(&windows, u16::to_be_bytes),
        windows.into_bytes(),
    ] {
        assert_eq!(tokens(&bytes), [(2, Ok("a#b".to_owned())), (4, Ok("cd".to_owned()))], "{bytes:?}");
    }
    assert_eq!(tokens(b"Bearer a\nb\xe9"), [(1, Err(Flaw::WhiteSpace)), (2, Err(Flaw::NotAscii))]);
}

#[test]
fn pipe_can_be_read_again_under_any_name() {
    let dir = tempfile::tempdir().unwrap();
    let (pipe, link) = (fifo(dir.path(), "pipe"), dir.path().join("link"));
    symlink(&pipe, &link).unwrap();
    thread::scope(|scope| {
        scope.spawn(|| fs::write(&pipe, "secret").unwrap());
        assert_eq!(file::read(&pipe, 1, Streams::Allow).unwrap(), b"secret");
    });
    assert_eq!(file::read(&link, 1, Streams::Allow).unwrap(), b"secret");
    assert!(file::read(&pipe, 1, Streams::Refuse).unwrap_err().to_string().contains("pipe or device"));
}

#[test]
fn streams_without_an_end_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    for (path, cause) in [(&*fifo(dir.path(), "pipe"), "start its writer"), (Path::new("/dev/zero"), "1 MiB")]
    {
        let error = file::read(path, 1, Streams::AllowSlow).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn paths_are_followed_to_their_destination() {
    let dir = tempfile::tempdir().unwrap();
    let link = |name: &str, target: &str| {
        symlink(target, dir.path().join(name)).unwrap();
        dir.path().join(name)
    };
    let of = |path: &Path| Destination::of(path).map_err(|error| error.to_string());
    for path in
        [Path::new("-"), Path::new("/dev/stdout"), Path::new("/dev/fd/1"), &link("out", "/dev/stdout")]
    {
        assert_eq!(of(path), Ok(Destination::Stdout), "{path:?}");
    }
    for path in
        [Path::new("/dev/null"), Path::new("/dev/fd/63"), &fifo(dir.path(), "pipe"), &link("to", "pipe")]
    {
        assert_eq!(of(path), Ok(Destination::Stream), "{path:?}");
    }
    assert_eq!(of(Path::new("./-")), Ok(Destination::File("./-".into())));
    link("second", "missing");
    assert_eq!(of(&link("first", "second")), Ok(Destination::File(dir.path().join("missing"))));
    assert!(of(&link("loop", "loop")).unwrap_err().contains("loop"));
    assert!(of(dir.path()).unwrap_err().contains("not a regular file"));
}

#[test]
fn replacement_appears_whole_or_not_at_all() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    fs::write(&path, "old").unwrap();
    drop(Replacement::prepare(&path, 0o600).unwrap());
    assert_eq!((fs::read(&path).unwrap(), fs::read_dir(&dir).unwrap().count()), (b"old".to_vec(), 1));
    Replacement::prepare(&path, 0o600).unwrap().commit(b"new").unwrap();
    assert_eq!((fs::read(&path).unwrap(), fs::read_dir(&dir).unwrap().count()), (b"new".to_vec(), 1));
}

#[test]
fn exclusive_replacement_removes_what_a_killed_writer_left_and_can_override_the_umask() {
    use std::os::unix::fs::MetadataExt;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    fs::write(dir.path().join("file.partial"), "unfinished").unwrap();
    let new = Replacement::prepare_exclusive(&path, 0o600).unwrap();
    new.with_access(0o666, None).unwrap().commit(b"new").unwrap();
    assert_eq!((fs::read(&path).unwrap(), fs::read_dir(&dir).unwrap().count()), (b"new".to_vec(), 1));
    assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o666);
}

#[test]
fn log_can_be_a_pipe() {
    let dir = tempfile::tempdir().unwrap();
    let pipe = fifo(dir.path(), "pipe");
    thread::scope(|scope| {
        scope.spawn(|| output::append(&pipe, 0o600).unwrap().write_all(b"line").unwrap());
        assert_eq!(fs::read(&pipe).unwrap(), b"line");
    });
}
