//! The query string of a request.

use std::time::Duration;

use super::{
    Error,
    boolean::parse_bool,
    duration,
    filter::{Filter, Subject},
    quote,
};

/// Maximum length of a query string. It bounds the work of a filter and the size of a cache key.
pub const QUERY_BYTES_MAX: usize = 4 << 10;

/// The default and maximum `wait` of a blocking query. With its jitter it stays below the 60 s idle timeout of common
/// proxies. Consul's clients accept a response at any time.
pub const WAIT_MAX: Duration = Duration::from_secs(55);

/// The decoded parameters. It has no `Debug`, because it can hold a token.
#[derive(Clone, Default)]
pub struct Query(Vec<(String, String)>);

/// The parameters of a blocking query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Blocking {
    /// The index of the client's last response, at least 1.
    pub index: u64,
    /// How long to wait for another index, at most [`WAIT_MAX`].
    pub wait: Duration,
}

impl Query {
    /// Decodes `query`, which has no leading `?`.
    pub fn parse(query: &str) -> Result<Query, Error> {
        if query.len() > QUERY_BYTES_MAX {
            let bytes = query.len();
            return Err(Error(format!("the query has {bytes} bytes; at most {QUERY_BYTES_MAX} are allowed")));
        }
        Ok(Query(form_urlencoded::parse(query.as_bytes()).into_owned().collect()))
    }

    /// Returns the first value of a parameter. A parameter without `=` has an empty value.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Returns every value of a parameter.
    pub fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Reads a boolean parameter. An empty value is true.
    pub fn flag(&self, name: &str) -> Result<Option<bool>, Error> {
        let read = |value: &str| match value {
            "" => Ok(true),
            _ => parse_bool(value)
                .ok_or_else(|| Error(format!("invalid {name} {}: use true or false", quote(value)))),
        };
        self.get(name).map(read).transpose()
    }

    /// Fails if the request names a namespace, a partition or a peer cluster.
    pub fn check_tenancy(&self) -> Result<(), Error> {
        let scopes = [
            ("ns", "default", "namespaces"),
            ("partition", "default", "admin partitions"),
            ("peer", "", "cluster peers"),
            ("sameness-group", "", "sameness groups"),
        ];
        for (name, allowed, what) in scopes {
            if self.all(name).any(|value| !value.is_empty() && value != allowed) {
                return Err(Error(format!("{what} are not supported: remove the parameter {name}")));
            }
        }
        Ok(())
    }

    /// Returns whether the client accepts a stale read.
    pub fn allows_stale(&self) -> Result<bool, Error> {
        let stale = ["stale", "cached"].into_iter().find(|name| self.get(name).is_some());
        match stale {
            Some(name) if self.get("consistent").is_some() => {
                Err(Error(format!("{name} and consistent exclude each other: remove one of them")))
            }
            _ => Ok(stale.is_some()),
        }
    }

    /// Reads `index` and `wait`. Returns `None` if the client wants a response at once.
    pub fn blocking(&self) -> Result<Option<Blocking>, Error> {
        let wait = self.wait()?;
        let index = self.get("index").filter(|text| !text.is_empty()).map(|text| {
            let why = "use the X-Consul-Index of the last response";
            text.parse::<u64>().map_err(|_| Error(format!("invalid index {}: {why}", quote(text))))
        });
        Ok(index.transpose()?.filter(|&index| index > 0).map(|index| Blocking { index, wait }))
    }

    /// Reads `wait`. The result is at most [`WAIT_MAX`], which is also the default.
    pub fn wait(&self) -> Result<Duration, Error> {
        let wait = self.get("wait").filter(|text| !text.is_empty()).map(|text| {
            let invalid =
                |_| Error(format!("invalid wait {}: use a duration such as 30s or 5m", quote(text)));
            duration::parse(text).map_err(invalid)
        });
        Ok(wait.transpose()?.filter(|wait| !wait.is_zero()).map_or(WAIT_MAX, |wait| wait.min(WAIT_MAX)))
    }

    /// Reads `filter` as an expression about `subject`. Without the parameter, the result matches everything.
    pub fn filter(&self, subject: Subject) -> Result<Filter, Error> {
        let mut filters = self.all("filter").filter(|text| !text.is_empty());
        match (filters.next(), filters.next()) {
            (None, _) => Ok(Filter::default()),
            (Some(text), None) => Filter::parse(text, subject),
            (Some(_), Some(_)) => Err(Error("filter is given twice: join the expressions with `and`".into())),
        }
    }
}
