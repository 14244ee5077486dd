//! Values that follow their files.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use flux_input::watch::{Files, Source, Watched};

const DEADLINE: Duration = Duration::from_secs(20);

/// A file that holds a number. The number 0 stalls its reader, as a dead mount would, until `resume` is closed.
struct Number {
    path: PathBuf,
    reports: Sender<Result<u32, String>>,
    resume: Receiver<()>,
}

impl Source for Number {
    type Value = u32;
    type Error = String;

    fn files(&self) -> Vec<PathBuf> {
        vec![self.path.clone()]
    }

    fn load(&self) -> Result<u32, String> {
        let number = fs::read_to_string(&self.path).ok().and_then(|text| text.parse().ok());
        if number == Some(0) {
            self.reports.send(Err("stalled".into())).expect("the test listens");
            let _ = self.resume.recv_timeout(DEADLINE);
        }
        number.ok_or_else(|| "no number".to_owned())
    }

    fn report(&self, _: &u32, result: Result<&u32, &String>) {
        let _ = self.reports.send(result.copied().map_err(Clone::clone));
    }
}

#[tokio::test]
async fn value_follows_its_file_and_readers_never_wait_for_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("number");
    let replace = |text: &str| {
        fs::write(dir.path().join("new"), text).unwrap();
        fs::rename(dir.path().join("new"), &path).unwrap();
    };
    replace("1");
    let ((reports, reported), (stall, resume)) = (mpsc::channel(), mpsc::channel());
    let watched =
        Watched::load(Number { path: path.clone(), reports, resume }, Duration::from_millis(10)).unwrap();

    replace("2");
    assert_eq!(reported.recv_timeout(DEADLINE), Ok(Ok(2)));
    for text in ["x", "y"] {
        replace(text);
        watched.check(DEADLINE).await;
    }
    assert_eq!((*watched.get(), watched.failure()), (2, Some("no number".to_owned())));
    assert_eq!(reported.try_iter().filter(Result::is_err).count(), 1, "an error is reported once");

    replace("0");
    assert_eq!(reported.recv_timeout(DEADLINE), Ok(Err("stalled".to_owned())));
    for _ in 0..1_000 {
        watched.check(Duration::ZERO).await;
    }
    assert_eq!(*watched.get(), 2);
    drop(watched);
    drop(stall);
    assert_eq!(reported.recv_timeout(DEADLINE), Ok(Ok(0)));
    let end = std::iter::repeat_with(|| reported.recv_timeout(DEADLINE)).find_map(Result::err);
    assert_eq!(end, Some(RecvTimeoutError::Disconnected), "the thread ends");
}

#[test]
fn every_kind_of_change_is_noticed_once() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let mut files = Files::new([path("link"), crate::fifo(dir.path(), "pipe")]);
    let mut expect_change = |what: &str| assert!(files.have_changed() && !files.have_changed(), "{what}");
    fs::write(path("a"), "100").unwrap();
    symlink("a", path("link")).unwrap();
    expect_change("created");
    for number in 101..200 {
        fs::write(path("a"), number.to_string()).unwrap();
        expect_change("rewritten within the resolution of file times");
    }
    fs::write(path("b"), "199").unwrap();
    symlink("b", path("next")).unwrap();
    fs::rename(path("next"), path("link")).unwrap();
    expect_change("link swapped");
    fs::remove_file(path("b")).unwrap();
    expect_change("removed");
}
