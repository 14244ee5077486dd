//! Recognises a configuration file that was only partly written. Such a file is often valid, but applying it
//! would remove routes, restrictions or TLS.

use super::Trigger;
use crate::config::Sections;

/// One version of the file.
pub struct Version<'a> {
    pub text: &'a str,
    pub sections: Sections,
}

/// Checks that `new` can replace `old`. `in_place` means that the file was overwritten instead of renamed.
///
/// Returns a warning if the file may be incomplete, and an error if it probably is. Deleting the last key of the file
/// looks like a cut inside an entry, so that is an error only for [`Trigger::Poll`].
pub fn check(
    old: &Version<'_>,
    new: &Version<'_>,
    in_place: bool,
    trigger: Trigger,
) -> Result<Option<&'static str>, &'static str> {
    if old.sections.routes && !new.sections.routes {
        return Err(
            "the file no longer has routes, which would expose every service without a stored route; \
                    if that is intended, restart the balancer",
        );
    }
    if old.sections.listeners && !new.sections.listeners && !new.sections.port_or_host {
        return Err("the file no longer has listeners, which would serve plain HTTP on 0.0.0.0:8080; \
                    if that is intended, write port: 8080");
    }
    let Some(missing) = old.text.strip_prefix(new.text) else { return Ok(None) };
    let has_content = |line: &&str| !matches!(line.trim().chars().next(), None | Some('#'));
    let Some(next) = missing.lines().find(has_content) else { return Ok(None) };
    let ends_inside_line =
        old.text.ends_with('\n') && !new.text.ends_with('\n') && !missing.starts_with(['\r', '\n']);
    let ends_inside_entry = next.starts_with(' ') && !next.trim_start().starts_with('-');
    if ends_inside_line || ends_inside_entry && in_place {
        return match trigger {
            Trigger::Poll => {
                Err("the file looks like the previous version cut off in the middle of an entry; \
                 if it is complete, send SIGHUP or POST /v1/reload to apply it")
            }
            Trigger::Explicit => Ok(Some(
                "the file looks like the previous version cut off in the middle of an entry; \
                 check that it was written completely",
            )),
        };
    }
    Ok(Some("the file is the previous version without its last lines; check that it was written completely"))
}
