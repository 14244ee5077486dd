//! Parses Traefik's rules into alternatives of one host and one path each.

use super::{Match, exact_path, host, prefix};

/// Maximum alternatives of one rule.
const ALTERNATIVES_MAX: usize = 64;

/// Maximum nesting of parentheses. It bounds the recursion.
const DEPTH_MAX: usize = 16;

type Alternatives = Result<Vec<Match>, String>;

pub fn parse(rule: &str) -> Alternatives {
    let mut parser = Parser { rest: rule };
    let all = parser.any(0)?;
    if !parser.rest.trim().is_empty() {
        return Err(parser.expected("&& or ||"));
    }
    match all.is_empty() {
        true => Err("no request has two hosts; join them with || instead of &&".to_owned()),
        false => Ok(all),
    }
}

struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn any(&mut self, depth: usize) -> Alternatives {
        let mut all = self.all(depth)?;
        while self.eat("||") {
            all.extend(self.all(depth)?);
            check_count(all.len())?;
        }
        Ok(all)
    }

    fn all(&mut self, depth: usize) -> Alternatives {
        let mut all = self.term(depth)?;
        while self.eat("&&") {
            let others = self.term(depth)?;
            check_count(all.len() * others.len())?;
            let pairs = all.iter().flat_map(|one| others.iter().map(move |other| both(one, other)));
            all = pairs.filter_map(Result::transpose).collect::<Result<_, _>>()?;
        }
        Ok(all)
    }

    fn term(&mut self, depth: usize) -> Alternatives {
        if depth > DEPTH_MAX {
            return Err(format!("parentheses are nested more than {DEPTH_MAX} deep"));
        }
        if self.eat("!") {
            return Err("! is not supported; to exclude requests, give them a more specific route".to_owned());
        }
        let all = match self.eat("(") {
            true => self.any(depth + 1)?,
            false => self.matcher()?,
        };
        if self.eat(")") { Ok(all) } else { Err(self.expected("a closing parenthesis")) }
    }

    /// Reads a matcher up to its closing parenthesis. Traefik 2 allows several arguments, any of which may match.
    fn matcher(&mut self) -> Alternatives {
        let end = self.rest.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(self.rest.len());
        let (name, rest) = self.rest.split_at(end);
        let make: fn(&str) -> Result<Match, String> = match name.to_ascii_lowercase().as_str() {
            "host" => |text| Ok(Match { host: Some(host(text)?), ..Match::default() }),
            "path" => |text| Ok(Match { path: exact_path(text)?, is_exact: true, ..Match::default() }),
            "pathprefix" => |text| Ok(Match { path: prefix(text)?, ..Match::default() }),
            "" => return Err(self.expected("Host, Path or PathPrefix")),
            _ => {
                return Err(format!(
                    "{name} is not supported; use Host, Path and PathPrefix, or store a route"
                ));
            }
        };
        self.rest = rest;
        if !self.eat("(") {
            return Err(self.expected("an opening parenthesis"));
        }
        let mut all = vec![make(self.text()?)?];
        while self.eat(",") {
            all.push(make(self.text()?)?);
            check_count(all.len())?;
        }
        Ok(all)
    }

    fn text(&mut self) -> Result<&'a str, String> {
        let quote = ["`", "\""].into_iter().find(|quote| self.eat(quote));
        let found = quote.and_then(|quote| self.rest.split_once(quote));
        let (text, rest) = found.ok_or_else(|| self.expected("text between backticks"))?;
        self.rest = rest;
        Ok(text)
    }

    fn eat(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(token).inspect(|rest| self.rest = rest).is_some()
    }

    fn expected(&self, what: &str) -> String {
        match self.rest.trim() {
            "" => format!("expected {what} at the end of the rule"),
            rest => format!("expected {what} at {:?}", &rest[..rest.floor_char_boundary(40)]),
        }
    }
}

/// Returns the match of the requests that meet both, or `None` if their hosts differ.
fn both(one: &Match, other: &Match) -> Result<Option<Match>, String> {
    if one.host.is_some() && other.host.is_some() && one.host != other.host {
        return Ok(None);
    }
    let with_path = match (one.path.is_empty(), other.path.is_empty()) {
        (true, _) => other,
        (_, true) => one,
        _ => return Err("&& joins two paths; keep the longer one, or join them with ||".to_owned()),
    };
    Ok(Some(Match { host: one.host.clone().or(other.host.clone()), ..with_path.clone() }))
}

fn check_count(alternatives: usize) -> Result<(), String> {
    match alternatives > ALTERNATIVES_MAX {
        true => {
            Err(format!("the rule has more than {ALTERNATIVES_MAX} combinations of host and path; divide it"))
        }
        false => Ok(()),
    }
}
