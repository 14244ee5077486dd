//! Tests of what feature level 5 adds.

use expect_test::expect_file;

use super::{level_3::restarted, *};
use crate::tables::{RowWrite, Table};

#[test]
fn bytes_of_level_5_are_frozen() {
    let mut catalog = Catalog::default();
    catalog.apply(7, &parse("level 5"));
    let writes = vec![RowWrite::put("web\ta", br#"{"profile":{"installed":true}}"#.to_vec())];
    let proposal =
        Proposal { command: Command::WriteRows { table: Table::Placements, writes }, ..parse("level 5") };
    assert!(matches!(catalog.apply(7, &proposal).outcome, Outcome::RowsWritten(_)));
    let command = encode_proposal(&proposal);
    assert_eq!(decode_proposal(&command), Ok(proposal));
    assert_eq!(envelope::open(&command, Kind::COMMAND).expect("valid").0, 6);
    let mut frozen = vec![hex(&command)];
    frozen.extend(restarted(&catalog).to_chunks().iter().map(|chunk| hex(chunk)));
    expect_file!["../golden_level_5.txt"].assert_eq(&frozen.join("\n"));
}
