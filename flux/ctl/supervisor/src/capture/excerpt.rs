//! Selects the lines of output that show why a copy has failed.

/// The length of an excerpt.
const LINES: usize = 20;
/// The number of last lines that are searched for an exception.
pub(super) const SEARCHED_LINES: usize = 200;
/// The lines that are kept on each side of an exception. Python prints its location before it, and most others after it.
const CONTEXT_LINES: usize = 3;
const OMITTED: &str = "[...]";

/// Returns the last lines. If the last exception precedes them, it replaces the first of them: a long stack trace, or a
/// server's own traceback after that of its worker, would hide it.
pub(super) fn excerpt<'a>(lines: &[&'a str]) -> Vec<&'a str> {
    let last = |count: usize| &lines[lines.len().saturating_sub(count)..];
    let searched = last(SEARCHED_LINES);
    let exception = searched.iter().rposition(|line| names_exception(line));
    match exception.map(|at| at.saturating_sub(CONTEXT_LINES)..at + CONTEXT_LINES + 1) {
        Some(kept) if kept.start + LINES < searched.len() => {
            let rest = last(LINES - kept.len() - 1);
            [&searched[kept], &[OMITTED], rest].concat()
        }
        _ => last(LINES).to_vec(),
    }
}

fn names_exception(line: &str) -> bool {
    !line.starts_with(char::is_whitespace)
        && ["Error: ", "Exception: ", ".exceptions."].iter().any(|part| line.contains(part))
}
