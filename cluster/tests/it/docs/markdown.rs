//! Finds the repository's files, and reads code blocks, links and headings from Markdown.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use regex::Regex;

/// Returns the root of the repository.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package is in the workspace")
}

/// Returns the repository's files, relative to its root, without build output and caches.
pub fn files() -> Vec<PathBuf> {
    let (mut files, mut dirs) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(root().join(&dir)).expect("the directory is readable") {
            let entry = entry.expect("the entry is readable");
            let (path, kind) =
                (dir.join(entry.file_name()), entry.file_type().expect("the entry has a type"));
            if kind.is_file() {
                files.push(path);
            } else if kind.is_dir() && !is_generated(&entry.path()) {
                dirs.push(path);
            }
        }
    }
    files.sort();
    files
}

fn is_generated(dir: &Path) -> bool {
    [".git", "target", "node_modules"].iter().any(|name| dir.ends_with(name))
        || ["CACHEDIR.TAG", "pyvenv.cfg"].iter().any(|marker| dir.join(marker).exists())
}

/// Returns every Markdown file of the repository.
pub fn pages() -> Vec<Page> {
    files().into_iter().filter(|path| is_markdown(path)).map(Page::read).collect()
}

pub fn is_markdown(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// A Markdown file.
pub struct Page {
    /// Relative to the root of the repository.
    pub path: PathBuf,
    /// The lines outside of fenced code blocks.
    prose: String,
    blocks: Vec<Block>,
}

/// A fenced code block.
pub struct Block {
    /// The line number of the opening fence.
    pub line: usize,
    language: String,
    /// The contents, without the indentation of the fence.
    pub text: String,
}

impl Page {
    pub fn read(path: impl Into<PathBuf>) -> Page {
        let path = path.into();
        let text = fs::read_to_string(root().join(&path));
        let text = text.unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()));
        Page::parse(path, &text)
    }

    fn parse(path: PathBuf, text: &str) -> Page {
        let (mut prose, mut blocks) = (String::new(), Vec::new());
        let mut lines = text.lines().zip(1..);
        while let Some((line, number)) = lines.next() {
            let Some(language) = line.trim_start().strip_prefix("```") else {
                prose.extend([line, "\n"]);
                continue;
            };
            let indent = &line[..line.len() - line.trim_start().len()];
            let body = lines.by_ref().map(|(line, _)| line).take_while(|line| line.trim() != "```");
            let text = body.flat_map(|line| [line.strip_prefix(indent).unwrap_or(line), "\n"]).collect();
            blocks.push(Block { line: number, language: language.to_owned(), text });
        }
        Page { path, prose, blocks }
    }

    pub fn blocks(&self, language: &str) -> impl Iterator<Item = &Block> {
        self.blocks.iter().filter(move |block| block.language == language)
    }

    /// Returns the targets of the relative links.
    pub fn links(&self) -> Vec<&str> {
        // The first alternative consumes code spans, which cannot contain links.
        let link = Regex::new(r"`[^`]*`|\]\(([^)\s]+)").expect("the pattern is valid");
        let targets = link.captures_iter(&self.prose).filter_map(|found| Some(found.get(1)?.as_str()));
        targets.filter(|target| !target.contains("://")).collect()
    }

    /// Returns the anchors that GitHub generates for the headings.
    pub fn anchors(&self) -> BTreeSet<String> {
        let mut anchors = BTreeSet::new();
        for line in self.prose.lines().filter(|line| line.starts_with('#')) {
            let mut slug = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
            slug.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
            let (mut anchor, mut repeats) = (slug.clone(), 0);
            while !anchors.insert(anchor) {
                repeats += 1;
                anchor = format!("{slug}-{repeats}");
            }
        }
        anchors
    }
}

impl Block {
    /// Splits a console transcript into its commands, each with the output that is shown for it.
    /// A command continues after a line that ends with a backslash.
    pub fn transcript(&self) -> Vec<(String, String)> {
        let mut steps: Vec<(String, String)> = Vec::new();
        for line in self.text.lines() {
            if let Some(command) = line.strip_prefix("$ ") {
                steps.push((command.to_owned(), String::new()));
                continue;
            }
            let (command, output) = steps.last_mut().expect("a transcript starts with a command");
            if command.ends_with('\\') {
                command.extend(["\n", line]);
            } else {
                output.extend([line, "\n"]);
            }
        }
        steps
    }
}

#[test]
fn page_yields_blocks_links_and_anchors() {
    let text = "# A `b.c`\n[`x`](x.md#y) `[no](link)` [web](https://example.com)\n## A bc\n  ```console\n  $ ls \\\n  -l\n  # file\n  ```\n";
    let page = Page::parse(PathBuf::new(), text);
    assert_eq!(page.links(), ["x.md#y"]);
    assert_eq!(Vec::from_iter(page.anchors()), ["a-bc", "a-bc-1"]);
    let steps: Vec<_> = page.blocks("console").flat_map(Block::transcript).collect();
    assert_eq!(steps, [("ls \\\n-l".to_owned(), "# file\n".to_owned())]);
}
