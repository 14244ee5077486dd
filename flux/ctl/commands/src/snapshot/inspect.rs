//! `snapshot inspect`.

use std::collections::BTreeMap;
use std::path::Path;

use flux_client::{Instance, Settings, Status};
use flux_session::output::table;
use flux_session::{CliError, Session};
use proto::backup::{KEYS_TABLE, Part};
use serde_json::json;

use super::file::BackupFile;
use super::listing::Listing;
use super::record::Record;

pub(super) async fn run(session: &mut Session<'_>, path: &Path) -> Result<(), CliError> {
    let mut file = BackupFile::open(path).await?;
    let tokens: Vec<Record> =
        file.extras.tokens.iter().flat_map(|token| &token.info).map(Record::token).collect();
    if !tokens.is_empty() {
        let names: Vec<&str> = tokens.iter().map(|token| &*token.name).collect();
        session.log(&format!("the backup has the tokens {}", names.join(", ")));
    }
    let summary = session.output.backup(&file.name, &file.summary);
    let mut listing = Listing::begin(session, "instances", &[("kind", 11), ("name", 32), ("detail", 0)])?;
    if session.output.json {
        for instance in file.instances()? {
            listing.add(session, &json!(Instance::from(instance?)))?;
        }
        listing.next_array(session, "records")?;
    } else {
        session.print(&format!("{summary}\n{}\n", services(&mut file)?))?;
    }
    let mut add = |record: Record| listing.add(session, &json!(record));
    for (service, settings) in Settings::new(0, file.extras.settings.clone()).services {
        add(Record::settings(&service, &settings))?;
        if !settings.traffic.is_empty() {
            add(Record::shares(&service, &settings))?;
        }
    }
    tokens.into_iter().try_for_each(&mut add)?;
    for part in file.parts()? {
        let Part::Rows(saved) = part? else { continue };
        for row in &saved.rows {
            add(match saved.table.parse() {
                Ok(table) => Record::row(table, row),
                Err(_) if saved.table == KEYS_TABLE => Record::key(row),
                Err(_) => Record::new("unknown", &row.key, format!("in the table {}", saved.table)),
            })?;
        }
    }
    if session.output.json { listing.end_json(session, &summary) } else { Ok(()) }
}

/// Formats the number of instances of each service.
fn services(file: &mut BackupFile) -> Result<String, CliError> {
    let mut services: BTreeMap<String, (u32, u32)> = BTreeMap::new();
    for instance in file.instances()? {
        let instance = Instance::from(instance?);
        let (all, up) = services.entry(instance.service).or_default();
        *all += 1;
        *up += u32::from(instance.status == Status::Up);
    }
    let rows = services.into_iter().map(|(name, (all, up))| vec![name, all.to_string(), up.to_string()]);
    Ok(table(&["SERVICE", "INSTANCES", "UP"], rows.collect()))
}
