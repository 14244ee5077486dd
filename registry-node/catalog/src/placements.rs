//! Reads the table of placements.

use flux_records::PlacementRow;

use crate::{Catalog, ServiceName, tables::Table};

impl Catalog {
    /// Iterates in name order over the hosts that should run `service`.
    pub fn placements<'a>(
        &'a self,
        service: &ServiceName,
    ) -> impl Iterator<Item = (&'a str, PlacementRow)> + use<'a> {
        self.placement_rows(service).map(|(host, row)| (host, PlacementRow::decode(row)))
    }

    /// Like [`Catalog::placements`], without decoding the rows.
    pub fn placement_rows<'a>(
        &'a self,
        service: &ServiceName,
    ) -> impl Iterator<Item = (&'a str, &'a [u8])> + use<'a> {
        let prefix = PlacementRow::key(service.as_str(), "");
        let rows = self.table(Table::Placements).after(&prefix);
        rows.map_while(move |(key, row)| Some((key.strip_prefix(prefix.as_str())?, &*row.value)))
    }
}
