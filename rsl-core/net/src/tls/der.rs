//! Writes the few DER values that this module makes itself.

pub(super) const INTEGER: u8 = 0x02;
pub(super) const BIT_STRING: u8 = 0x03;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const OID: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;

/// The value with this tag whose content is the concatenation of `parts`.
pub(super) fn value(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let mut length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    match length[..] {
        [] => length.push(0),
        [0..=0x7f] => {}
        // The long form begins with the number of its bytes.
        _ => length.insert(0, 0x80 | length.len().to_le_bytes()[0]),
    }
    [&[tag], &length[..], &content].concat()
}
