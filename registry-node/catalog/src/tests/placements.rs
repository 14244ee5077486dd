//! Tests of the table of placements.

use super::{foreign::restarted, *};
use crate::tables::{RowWrite, Table};

#[test]
fn stored_bytes_of_level_5_are_read() {
    let mut catalog = Catalog::default();
    catalog.apply(7, &parse("level 5"));
    let writes = vec![RowWrite::put("web\ta", br#"{"profile":{"installed":true}}"#.to_vec())];
    let proposal =
        Proposal { command: Command::WriteRows { table: Table::Placements, writes }, ..parse("level 5") };
    assert!(matches!(catalog.apply(7, &proposal).outcome, Outcome::RowsWritten(_)));
    let command = encode_proposal(&proposal);
    assert_eq!(decode_proposal(&command), Ok(proposal));
    let mut frozen = vec![hex(&command)];
    frozen.extend(restarted(&catalog).to_chunks().iter().map(|chunk| hex(chunk)));
    assert_same_as_stored(include_str!("../golden_level_5.txt"), &frozen);
}
