//! Keeps the generated tables of the manual current.
//!
//! A page in `docs/reference` holds a generated block between the lines `<!-- generated KIND: NAME -->` and
//! `<!-- end of generated block -->`.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

const END: &str = "<!-- end of generated block -->";

/// Tests run in parallel, and several of them may rewrite one page.
static PAGES: Mutex<()> = Mutex::new(());

/// Fails unless the manual's blocks of this `kind` are exactly `blocks`, each a name and a text. With `UPDATE` in the
/// environment, it rewrites the stale ones instead.
pub fn assert_current(kind: &str, blocks: &[(String, String)]) {
    let _guard = PAGES.lock().unwrap_or_else(PoisonError::into_inner);
    let (mut missing, mut stale): (Vec<_>, _) = (blocks.iter().map(|(name, _)| name).collect(), Vec::new());
    for path in pages() {
        let old = fs::read_to_string(&path).expect("the page is readable");
        let new = replace(&old, kind, |name| {
            missing.retain(|missing| *missing != name);
            let block = blocks.iter().find(|block| block.0 == name);
            &block.unwrap_or_else(|| panic!("{}: nothing generates `{kind}: {name}`", path.display())).1
        });
        if new != old && std::env::var_os("UPDATE").is_some() {
            fs::write(&path, new).expect("the page is writable");
        } else if new != old {
            stale.push(path);
        }
    }
    assert!(
        missing.is_empty(),
        "add `<!-- generated {kind}: NAME -->` and `{END}` to a page for {missing:?}"
    );
    assert!(stale.is_empty(), "the {kind} in {stale:?} differ from the code: run this test with UPDATE=1");
}

fn pages() -> impl Iterator<Item = PathBuf> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference");
    let entries = fs::read_dir(dir).expect("the manual is readable");
    let paths = entries.map(|entry| entry.expect("the manual is readable").path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "md"))
}

/// Returns `page` with the text that `generate` returns for the name of each block of this `kind`.
fn replace<'a>(page: &str, kind: &str, mut generate: impl FnMut(&str) -> &'a str) -> String {
    let start = format!("<!-- generated {kind}: ");
    let mut parts = page.split(&start);
    let mut result = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once(" -->").expect("the marker is a comment");
        let parts = rest.split_once(END).filter(|(old, _)| !old.contains("<!-- generated "));
        let (_, after) = parts.unwrap_or_else(|| panic!("the block `{kind}: {name}` lacks `{END}`"));
        result.extend([&start, name, " -->\n\n", generate(name).trim(), "\n\n", END, after]);
    }
    result
}

/// Returns a Markdown table. It leaves out each column that is empty in all rows.
pub fn table<const N: usize>(titles: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let rows: Vec<_> = rows.into_iter().collect();
    let columns: Vec<usize> = (0..N).filter(|&i| rows.iter().any(|row| !row[i].is_empty())).collect();
    let line = |cells: [&str; N]| {
        let cells: Vec<_> = columns.iter().map(|&i| cells[i].replace('|', "\\|")).collect();
        format!("| {} |\n", cells.join(" | "))
    };
    let mut text = line(titles) + &"|---".repeat(columns.len()) + "|\n";
    text.extend(rows.iter().map(|row| line(row.each_ref().map(String::as_str))));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_blocks_of_one_kind_are_replaced() {
        let page = |a: &str| {
            format!("x\n<!-- generated keys: a -->{a}{END}\ny\n<!-- generated flags: a -->\nold\n{END}\n")
        };
        assert_eq!(replace(&page("\nold\n"), "keys", |_| "new\n"), page("\n\nnew\n\n"));
    }

    #[test]
    fn table_escapes_bars_and_omits_empty_columns() {
        let rows = [["a|b", "", "c"].map(String::from)];
        assert_eq!(table(["A", "B", "C"], rows), "| A | C |\n|---|---|\n| a\\|b | c |\n");
    }
}
