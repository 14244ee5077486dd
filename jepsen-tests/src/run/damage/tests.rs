use super::*;

/// Damages a directory of two files, and returns the description and the files' contents.
fn damaged(action: Action, seed: u64) -> (String, Vec<Vec<u8>>) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let below = dir.path().join("below");
    std::fs::create_dir(&below).expect("makes a directory");
    let paths = [dir.path().join("a"), below.join("b")];
    paths.iter().for_each(|path| std::fs::write(path, [7; 9_000]).expect("writes"));
    std::fs::write(dir.path().join("lock"), []).expect("writes");
    let how = damage(action, dir.path(), &mut fastrand::Rng::with_seed(seed)).expect("damages");
    (how, paths.iter().map(|path| std::fs::read(path).unwrap_or_default()).collect())
}

#[test]
fn exactly_one_file_is_damaged() {
    for seed in 0..50 {
        for (action, changed) in [
            (Action::Flip, 1..=1),
            (Action::Zero, 808..=4_096),
            (Action::Shorten, 1..=9_000),
            (Action::Delete, 9_000..=9_000),
        ] {
            let (how, files) = damaged(action, seed);
            let whole = files.iter().filter(|file| file[..] == [7; 9_000]).count();
            let kept = files.iter().flatten().filter(|byte| **byte == 7).count();
            assert!(whole == 1 && changed.contains(&(18_000 - kept)), "{how}: {kept} bytes are unchanged");
        }
    }
}
