//! Secrets in the configuration. `${NAME}` is expanded in them, so that they need not be stored in the file.

/// Text that `Debug` output omits.
#[derive(Clone, PartialEq, Eq, serde::Deserialize)]
pub struct Secret(pub String);

impl From<String> for Secret {
    fn from(text: String) -> Secret {
        Secret(text)
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("(secret)")
    }
}

/// Replaces each `${NAME}` with the value that `variable` returns, and `$${` with `${`. Errors never quote the secret.
pub fn expand(secret: &str, variable: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let (mut expanded, mut rest) = (String::new(), secret);
    while let Some((before, after)) = rest.split_once("${") {
        expanded += before;
        if before.ends_with('$') {
            expanded.push('{');
            rest = after;
            continue;
        }
        let Some((name, after)) = after.split_once('}') else {
            expanded += "${";
            rest = after;
            continue;
        };
        if !is_name(name) {
            return Err(
                "a variable must be written as ${NAME}, without a default; write $${ for a literal ${".into(),
            );
        }
        let value = variable(name).filter(|value| !value.is_empty());
        expanded +=
            &value.ok_or_else(|| format!("the environment variable {name} is unset or empty; set it"))?;
        rest = after;
    }
    Ok(expanded + rest)
}

/// Whether `secret` looks like a placeholder of another tool, such as `$NAME`, `$(NAME)` or `{{ name }}`.
pub fn is_placeholder(secret: &str) -> bool {
    let pairs = [("$(", ")"), ("{{", "}}"), ("<", ">"), ("%", "%")];
    pairs.iter().any(|(open, close)| secret.starts_with(open) && secret.ends_with(close))
        || secret.strip_prefix('$').is_some_and(is_name)
}

fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}
