use std::{collections::BTreeSet, fs, path::Path};

use super::FILES;

fn list(directory: &Path, prefix: &str, names: &mut BTreeSet<String>) {
    for entry in fs::read_dir(directory).expect("a directory") {
        let entry = entry.expect("an entry");
        let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if entry.path().is_dir() {
            list(&entry.path(), &format!("{name}/"), names);
        } else {
            names.insert(name);
        }
    }
}

#[test]
fn every_file_of_the_interface_is_served() {
    let mut expected = BTreeSet::from(["style.css".to_owned()]);
    list(&Path::new(env!("CARGO_MANIFEST_DIR")).join("ui"), "", &mut expected);
    // Only the type checker reads it.
    expected.remove("data/types.js");
    assert_eq!(FILES.iter().map(|(name, _)| (*name).to_owned()).collect::<BTreeSet<_>>(), expected);
}
