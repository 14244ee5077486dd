//! Matches the fields of a request to those of a message, and decides what to do about the other fields.

use super::{
    Context, Entry, Error, Source, Value,
    names::{self, Likely},
    quote,
};

/// Conditions that a client may expect of any call. A call that lacks one rejects it, because ignoring it would allow
/// what the client meant to prevent. `beats` holds the fencing tokens of a gRPC heartbeat.
const CONDITIONS: [&str; 4] = ["reg_rev", "expected_revision", "dry_run", "beats"];

/// Conditions of reads. They are checked only in the query.
const READ_CONDITIONS: [&str; 2] = ["at", "at_revision"];

/// Fields without which a call still succeeds, but does something else. A body that misspells one is rejected.
const CRITICAL: [&str; 22] = [
    "reg_rev",
    "expected_revision",
    "client",
    "seq",
    "to",
    "mode",
    "instances",
    "force",
    "deadline_ms",
    "reachable_only",
    "min_ready",
    "min_drain_ms",
    "internal",
    "max_requests",
    "alerts_off",
    "response_timeout_ms",
    "retry",
    "add_prefix",
    "tcp_port",
    "tcp_tag",
    "traffic",
    "clear_traffic",
];

/// Fields that only annotate a change. A misspelling of one is never an error.
const COMMENTS: [&str; 2] = ["by", "why"];

/// Maximum unknown fields of a request that are compared with the known ones. It bounds the time for a large body.
const UNKNOWN_MAX: usize = 64;

/// Returns whether these are the fields of a write to the key store. It ignores no field, because that may be
/// its condition or its value.
fn writes_key(fields: &[&str]) -> bool {
    fields.contains(&"key") && fields.contains(&"expected_revision")
}

/// The fields of a request.
pub struct Object<'a> {
    entries: Vec<Entry<'a>>,
    /// The field names of the message.
    fields: Vec<&'static str>,
    context: &'a Context,
}

impl<'a> Object<'a> {
    pub(super) fn new(
        entries: Vec<Entry<'a>>,
        fields: Vec<&'static str>,
        context: &'a Context,
    ) -> Object<'a> {
        Object { entries, fields, context }
    }

    /// Marks the entries that match a field of the message as known, and returns the entry to read for each field that is
    /// set. Fails if a field has two conflicting values.
    pub(super) fn select(&mut self) -> Result<Vec<&Entry<'a>>, Error> {
        let fields = &self.fields;
        let is_registration = fields.contains(&"url");
        let mut chosen: Vec<(&'static str, usize)> = Vec::with_capacity(fields.len().min(self.entries.len()));
        for index in 0..self.entries.len() {
            let entry = &mut self.entries[index];
            let Some(field) = fields.iter().find(|field| names::same(field, &entry.name)) else { continue };
            entry.known = true;
            if matches!(entry.value, Value::Null) || (self.context.legacy && entry.value.text().is_empty()) {
                continue;
            }
            // A registration may carry fields of the client's own under these names, such as `"client":{"name":"a"}`.
            if is_registration
                && matches!(entry.value, Value::Literal(_) | Value::List(_) | Value::Object(_))
                && (*field == "client" || COMMENTS.contains(field))
            {
                let name = entry.place();
                self.context.warn(|| format!("{name}: is {}, not a string, and was ignored", entry.value));
                continue;
            }
            match chosen.iter_mut().find(|(other, _)| other == field) {
                None => chosen.push((field, index)),
                Some((_, earlier)) => {
                    if self.replaces(field, &self.entries[*earlier], &self.entries[index])? {
                        *earlier = index;
                    }
                }
            }
        }
        Ok(chosen.into_iter().map(|(_, index)| &self.entries[index]).collect())
    }

    /// Warns about each field that the message lacks. Fails instead if ignoring the field could change the result.
    pub fn check_unknown_fields(&self) -> Result<(), Error> {
        let unknown = self.entries.iter().filter(|entry| !entry.known && entry.source != Source::Path);
        let fields = &self.fields;
        for entry in unknown.take(UNKNOWN_MAX) {
            if !self.context.legacy && !matches!(entry.value, Value::Null) {
                self.check_ignorable(entry, fields)?;
            }
            if writes_key(fields) && !matches!(entry.value, Value::Null) {
                let hint = names::likely(&entry.name, fields).map(|likely| suggestion(entry, likely));
                let usage = r#"send a value as {"value":"BASE64"}, and further conditions as a transaction"#;
                let why = format!("is not a field of this write; {}", hint.as_deref().unwrap_or(usage));
                return Err(Error::Invalid { field: entry.place(), why });
            }
            self.context.warn(|| {
                let name = entry.place();
                let likely = names::likely(&entry.name, fields);
                let hint = likely.map(|likely| format!("; {}", suggestion(entry, likely)));
                format!("{name}: unknown {} was ignored{}", noun(entry), hint.unwrap_or_default())
            });
        }
        Ok(())
    }

    fn check_ignorable(&self, entry: &Entry<'_>, fields: &[&'static str]) -> Result<(), Error> {
        let has = |field: &str| fields.iter().any(|known| names::same(known, field));
        let invalid = |why| Err(Error::Invalid { field: entry.place(), why });
        let likely = names::likely(&entry.name, fields);

        let read_conditions = READ_CONDITIONS.iter().filter(|_| entry.source == Source::Query);
        let mut conditions = CONDITIONS.iter().chain(read_conditions).filter(|_| likely.is_none());
        if let Some(condition) = conditions.find(|field| !has(field) && names::resembles(&entry.name, field))
        {
            // Only `expected_revision` gives 0 a meaning.
            if *condition != "expected_revision" && matches!(entry.value.text(), "0" | "false") {
                return Ok(());
            }
            let other = ["expected_revision", "reg_rev"].into_iter().find(|field| has(field));
            let fix = match other.filter(|_| matches!(*condition, "expected_revision" | "reg_rev" | "beats"))
            {
                Some(field) => format!("use {}", spell(entry, field)),
                None => "remove it".to_owned(),
            };
            return invalid(format!("is {}, but is not supported by this call; {fix}", entry.value));
        }

        let Some(likely) = likely else { return Ok(()) };
        let is_field = |name: &str| names::same(name, likely.field);
        // `limit=0` and `offset=0` ask for the whole list, which is the default.
        let is_unpaged = !likely.misspelt
            && entry.value.text() == "0"
            && (is_field("page_size") || is_field("page_token"));
        if is_unpaged || COMMENTS.contains(&likely.field) {
            return Ok(());
        }
        let is_critical = CRITICAL.into_iter().any(is_field);
        let is_set =
            self.entries.iter().any(|other| is_field(&other.name) && !matches!(other.value, Value::Null));
        // A registration may carry fields of the client's own, such as `revision` or `clientVersion`.
        // `client` and `seq` only work together, so a lone `clients` or `req` is not a misspelling that matters.
        let is_retry_field = |name: &str| matches!(name, "client" | "seq");
        let is_lone =
            is_retry_field(likely.field) && !self.entries.iter().any(|other| is_retry_field(&other.name));
        let may_be_custom = has("url") && (!likely.misspelt || is_lone);
        if entry.source == Source::Query || (is_critical && !is_set && !may_be_custom) {
            return invalid(format!("unknown {}; {}", noun(entry), suggestion(entry, likely)));
        }
        Ok(())
    }

    /// Chooses between two entries for one field, and returns whether `second` replaces `first`.
    fn replaces(&self, field: &str, first: &Entry<'_>, second: &Entry<'_>) -> Result<bool, Error> {
        if first.value.text() == second.value.text() {
            return Ok(false);
        }
        let name = second.place();
        // The original registry knows only the exact name, and ignores the other spelling.
        if self.context.legacy
            && first.source == second.source
            && (first.name == field) != (second.name == field)
        {
            return Ok(second.name == field);
        }
        if first.source != second.source {
            // Clients that are generated from the proto file may send the default of a field that they left unset.
            let zero_is_default = ["reg_rev", "seq"].iter().any(|other| names::same(other, field));
            if second.value.text().is_empty() || (zero_is_default && second.value.text() == "0") {
                return Ok(false);
            }
            if COMMENTS.contains(&field) {
                self.context.warn(|| format!("{name}: the body overrides {} in the query", first.value));
                return Ok(true);
            }
        }
        let describe = |entry: &Entry<'_>| match first.name == second.name {
            true => format!("{} in the {}", entry.value, entry.source.name()),
            false => format!("{} as {} in the {}", entry.value, entry.name, entry.source.name()),
        };
        let why = format!("is {} and {}; send only one value", describe(first), describe(second));
        Err(Error::Invalid { field: name, why })
    }
}

fn noun(entry: &Entry<'_>) -> &'static str {
    if entry.source == Source::Query { "parameter" } else { "field" }
}

fn suggestion(entry: &Entry<'_>, likely: Likely) -> String {
    format!("did you mean {}?", spell(entry, likely.field))
}

/// Quotes `field` in the style of the client's name. The default is the style of the documentation.
fn spell(entry: &Entry<'_>, field: &str) -> String {
    let has_capitals = entry.name.bytes().any(|byte| byte.is_ascii_uppercase());
    let snake = entry.name.contains('_') || (entry.source == Source::Query && !has_capitals);
    quote(&names::spell(field, snake))
}
