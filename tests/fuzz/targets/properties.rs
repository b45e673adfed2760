//! Fuzzes the parser of worker and connector properties files, in any encoding.
#![no_main]

use libfuzzer_sys::fuzz_target;
use towpath_connect::properties;

fuzz_target!(|input: &[u8]| {
    let read = properties::parse_bytes(input);
    let Ok(text) = towpath_config_files::properties::decode(input) else {
        return;
    };
    // The same text in UTF-16 must parse to the same result.
    for encode in [u16::to_le_bytes, u16::to_be_bytes] {
        let marked = std::iter::once(0xfeff).chain(text.encode_utf16());
        let bytes: Vec<u8> = marked.flat_map(encode).collect();
        assert_eq!(properties::parse_bytes(&bytes), read);
    }
});
