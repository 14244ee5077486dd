use super::*;

#[test]
fn instance_size_equals_the_etcd_value_size() {
    let sizes = [0, 7, 123_456].map(|nth| instance(nth).encoded_len());
    assert_eq!(sizes, [VALUE_BYTES; 3]);
}
