//! Checks links, the README's table of pages, and the length of each page.

use std::{fs, path::Path};

use regex::Regex;

use super::markdown::{Page, files, is_markdown, pages, root};

const README_WORDS_MAX: usize = 1_000;
const PAGE_WORDS_MAX: usize = 3_000;

#[test]
fn relative_links_resolve() {
    let (mut checked, mut broken) = (0, Vec::new());
    for page in pages() {
        for link in page.links() {
            checked += 1;
            if !resolves(&page, link) {
                broken.push(format!("{}: {link}", page.path.display()));
            }
        }
    }
    assert!(checked > 100, "found only {checked} links");
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

fn resolves(page: &Page, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.path.clone() } else { page.path.with_file_name(file) };
    root().join(&target).exists() && (anchor.is_empty() || Page::read(target).anchors().contains(anchor))
}

#[test]
fn readme_table_lists_every_page() {
    let readme = Page::read("README.md");
    for page in pages().iter().filter(|page| page.path.starts_with("docs")) {
        let link = format!("]({})", page.path.display());
        let listed = readme.text.lines().any(|line| line.starts_with('|') && line.contains(&link));
        assert!(listed, "{} is missing from the README's table of pages", page.path.display());
    }
}

#[test]
fn pages_are_within_their_word_limits() {
    for page in pages() {
        let limit = if page.path == Path::new("README.md") { README_WORDS_MAX } else { PAGE_WORDS_MAX };
        let words = page.text.split_whitespace().count();
        assert!(words <= limit, "{} has {words} words, and the limit is {limit}", page.path.display());
    }
}

#[test]
fn pages_named_in_source_files_exist() {
    let page_name = Regex::new(r"\bdocs/[a-z0-9/-]+\.md\b").expect("the pattern is valid");
    let mut missing = Vec::new();
    for file in files().iter().filter(|file| !is_markdown(file)) {
        // Binary files are not valid UTF-8.
        let Ok(text) = fs::read_to_string(root().join(file)) else { continue };
        let names = page_name.find_iter(&text).map(|found| found.as_str());
        let absent = names.filter(|name| !root().join(name).exists());
        missing.extend(absent.map(|name| format!("{}: {name}", file.display())));
    }
    assert!(missing.is_empty(), "missing pages: {missing:#?}");
}
