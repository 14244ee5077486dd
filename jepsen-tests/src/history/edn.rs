//! Exports a history as EDN with one map per line, the format of Jepsen, Knossos and Elle.
//!
//! JSON keys become keywords. Register operations follow Jepsen's conventions: `:f` is `:write`, `:read` or `:cas`, and
//! `:value` is `[key value]`, or `[key [old new]]` for a cas, so that a history can be split by key. Operations on the
//! append-only service become Elle list-append transactions: `:f :txn` with `[[:append key value]]` or `[[:r key
//! values]]`. Other operations keep their names and use `[key result]`.

use std::fmt::{self, Display, Write as _};

use super::{APPEND, Entry, F, History, Kind, Line, Nemesis, Op, Phase, Value, service_of};

/// Renders all lines except the header.
pub fn edn(history: &History) -> String {
    let mut text = String::new();
    for line in &history.lines {
        match line {
            Line::Op(op) => operation(&mut text, op),
            Line::Nemesis(nemesis) => fault(&mut text, nemesis),
        }
        .expect("writing to a String cannot fail");
    }
    text
}

fn operation(out: &mut String, op: &Op) -> fmt::Result {
    let kind = match op.kind {
        Kind::Invoke => "invoke",
        Kind::Ok => "ok",
        Kind::Fail => "fail",
        Kind::Info => "info",
    };
    let f = match op.f {
        F::Register => "write",
        F::Read => "read",
        F::Cas => "cas",
        F::Deregister => "deregister",
        F::Renew => "renew",
        F::List => "list",
    };
    let key = op.key.as_deref().map_or("nil".into(), |key| Quoted(key).to_string());
    let (f, value) = match transaction(op) {
        Some(transaction) => ("txn", transaction),
        None => (f, format!("[{key} {}]", EdnValue(&op.value))),
    };
    write!(
        out,
        "{{:index {} :time {} :process {} :type :{kind} :f :{f} :value {value}",
        op.index, op.time, op.process
    )?;
    for (name, number) in [("revision", op.revision), ("reg-rev", op.reg_rev), ("mod-rev", op.mod_rev)] {
        if let Some(number) = number {
            write!(out, " :{name} {number}")?;
        }
    }
    if let Some(node) = &op.node {
        write!(out, " :node {}", Quoted(node))?;
    }
    if let Some(error) = &op.error {
        write!(out, " :error {}", Quoted(error))?;
    }
    out.push_str("}\n");
    Ok(())
}

/// Returns the Elle transaction for `op` if it targets the append-only service.
fn transaction(op: &Op) -> Option<String> {
    let list = Quoted(APPEND);
    if op.f == F::Register && service_of(op.key.as_deref()?) == APPEND {
        return Some(format!("[[:append {list} {}]]", op.value.written()?));
    }
    let numbers = |values: Vec<u64>| values.iter().map(u64::to_string).collect::<Vec<_>>().join(" ");
    let read = op.value.in_order().map_or("nil".into(), |values| format!("[{}]", numbers(values)));
    op.lists_appended().then(|| format!("[[:r {list} {read}]]"))
}

fn fault(out: &mut String, line: &Nemesis) -> fmt::Result {
    let phase = match line.phase {
        Phase::Installed => "installed",
        Phase::Healed => "healed",
        Phase::Skipped => "skipped",
    };
    let nodes: Vec<String> = line.value.nodes.iter().map(|node| Quoted(node).to_string()).collect();
    writeln!(
        out,
        "{{:index {} :time {} :process :nemesis :type :info :f :{} :value {{:fault {} :nodes [{}] :phase :{phase}}}}}",
        line.index,
        line.time,
        line.name(),
        line.value.fault,
        nodes.join(" ")
    )
}

/// Formats an EDN string.
struct Quoted<'a>(&'a str);

impl Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        for char in self.0.chars() {
            match char {
                '"' => f.write_str("\\\"")?,
                '\\' => f.write_str("\\\\")?,
                '\n' => f.write_str("\\n")?,
                '\r' => f.write_str("\\r")?,
                '\t' => f.write_str("\\t")?,
                char => f.write_char(char)?,
            }
        }
        f.write_char('"')
    }
}

/// Formats an EDN value.
struct EdnValue<'a>(&'a Value);

impl Display for EdnValue<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Value::None => f.write_str("nil"),
            Value::Bool(said) => write!(f, "{said}"),
            Value::Int(number) => write!(f, "{number}"),
            Value::Swap(old, new) => write!(f, "[{} {new}]", Number(*old)),
            Value::List(entries) => {
                f.write_char('{')?;
                for (at, Entry(id, value, ..)) in entries.iter().enumerate() {
                    let space = if at == 0 { "" } else { " " };
                    write!(f, "{space}{} {}", Quoted(id), Number(*value))?;
                }
                f.write_char('}')
            }
        }
    }
}

struct Number(Option<u64>);

impl Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(number) => write!(f, "{number}"),
            None => f.write_str("nil"),
        }
    }
}
