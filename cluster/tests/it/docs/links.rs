//! Checks links and the table of contents.

use std::{fs, path::Path};

use regex::Regex;

use super::markdown::{Page, files, is_markdown, pages, root};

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
fn summary_lists_every_page() {
    let summary = Page::read("docs/SUMMARY.md");
    for page in pages().iter().filter(|page| page.path != summary.path) {
        let Ok(name) = page.path.strip_prefix("docs") else { continue };
        let listed = summary.links().into_iter().any(|link| Path::new(link) == name);
        assert!(listed, "{} is missing from docs/SUMMARY.md", page.path.display());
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
