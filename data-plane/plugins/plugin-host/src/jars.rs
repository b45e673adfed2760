//! Reads connector classes from the service manifests of a jar. This is only a fallback for listing connectors when no
//! JVM is available, because not every plugin has a manifest.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use flate2::read::DeflateDecoder;

use crate::messages::HostedKind;

const MANIFESTS: [(&str, HostedKind); 2] = [
    (
        "META-INF/services/org.apache.kafka.connect.source.SourceConnector",
        HostedKind::Source,
    ),
    (
        "META-INF/services/org.apache.kafka.connect.sink.SinkConnector",
        HostedKind::Sink,
    ),
];
/// The size limit for a manifest or a ZIP central directory.
const MAX_BYTES: u64 = 64 * 1024 * 1024;

const END: [u8; 4] = *b"PK\x05\x06";
const END_BYTES: u64 = 22;
const MAX_COMMENT_BYTES: u64 = 65_535;
const ENTRY_BYTES: usize = 46;
const LOCAL_BYTES: usize = 30;
const DEFLATED: u16 = 8;

/// Returns the connector classes that a jar's manifests name.
///
/// # Errors
/// When the file is not a jar or cannot be read.
pub(crate) fn connectors(jar: &Path) -> io::Result<Vec<(String, HostedKind)>> {
    let mut file = File::open(jar)?;
    let list = list_of_entries(&mut file)?;

    let mut found = Vec::new();
    let mut rest = &list[..];
    while let Some((entry, after)) = rest.split_at_checked(ENTRY_BYTES) {
        let length = |at| usize::from(number16(entry, at));
        let Some((name, _)) = after.split_at_checked(length(28)) else {
            break;
        };
        if let Some((_, kind)) = MANIFESTS.iter().find(|(manifest, _)| manifest.as_bytes() == name) {
            let text = content(&mut file, entry)?;
            let classes = text
                .lines()
                .map(|line| line.split('#').next().unwrap_or_default().trim());
            let classes = classes.filter(|class| !class.is_empty());
            found.extend(classes.map(|class| (class.to_owned(), *kind)));
        }
        rest = after
            .get(length(28) + length(30) + length(32)..)
            .unwrap_or_default();
    }

    Ok(found)
}

/// Reads the ZIP central directory at the end of a jar: a header and a name for each file.
fn list_of_entries(file: &mut File) -> io::Result<Vec<u8>> {
    let size = file.metadata()?.len();
    let tail_start = size.saturating_sub(END_BYTES + MAX_COMMENT_BYTES);
    let tail = bytes(file, tail_start, size - tail_start)?;
    let end = tail.windows(END.len()).rposition(|window| window == END);
    let end = end.and_then(|end| tail.get(end..)).filter(|end| end.len() >= 20);
    let end = end.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "it is not a jar"))?;
    bytes(file, number32(end, 16).into(), number32(end, 12).into())
}

fn content(file: &mut File, entry: &[u8]) -> io::Result<String> {
    let start = u64::from(number32(entry, 42));
    let local = bytes(file, start, LOCAL_BYTES as u64)?;
    let names = u64::from(number16(&local, 26)) + u64::from(number16(&local, 28));
    let packed = bytes(
        file,
        start + LOCAL_BYTES as u64 + names,
        number32(entry, 20).into(),
    )?;
    let mut text = String::new();
    if number16(entry, 10) == DEFLATED {
        DeflateDecoder::new(&packed[..])
            .take(MAX_BYTES)
            .read_to_string(&mut text)?;
    } else {
        (&packed[..]).read_to_string(&mut text)?;
    }
    Ok(text)
}

fn bytes(file: &mut File, start: u64, count: u64) -> io::Result<Vec<u8>> {
    file.seek(SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.take(count.min(MAX_BYTES)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 == count {
        Ok(bytes)
    } else {
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

/// Reads a little-endian `u16`. Callers of this and `number32` ensure that `at` is in bounds.
fn number16(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes([bytes[at], bytes[at + 1]])
}

fn number32(bytes: &[u8], at: usize) -> u32 {
    u32::from(number16(bytes, at)) | u32::from(number16(bytes, at + 2)) << 16
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a jar with one uncompressed file.
    fn jar_of(name: &str, content: &str) -> Vec<u8> {
        let size = u32::try_from(content.len()).unwrap().to_le_bytes();
        let length = u16::try_from(name.len()).unwrap().to_le_bytes();
        let mut local = b"PK\x03\x04".to_vec();
        local.resize(LOCAL_BYTES, 0);
        local[26..28].copy_from_slice(&length);
        let mut entry = b"PK\x01\x02".to_vec();
        entry.resize(ENTRY_BYTES, 0);
        entry[20..24].copy_from_slice(&size);
        entry[28..30].copy_from_slice(&length);
        let list = [&entry[..], name.as_bytes()].concat();
        let start = u32::try_from(LOCAL_BYTES + name.len() + content.len()).unwrap();
        let mut end = END.to_vec();
        end.resize(22, 0);
        end[12..16].copy_from_slice(&u32::try_from(list.len()).unwrap().to_le_bytes());
        end[16..20].copy_from_slice(&start.to_le_bytes());
        [&local[..], name.as_bytes(), content.as_bytes(), &list, &end].concat()
    }

    #[test]
    fn connector_classes_are_read_from_the_jar_service_manifest() {
        let folder = tempfile::tempdir().unwrap();
        let plugin = folder.path().join("acme/lib");
        std::fs::create_dir_all(&plugin).unwrap();
        let jar = jar_of(
            MANIFESTS[1].0,
            "# sinks\ncom.acme.FirstSink\ncom.acme.SecondSink # new\n",
        );
        std::fs::write(plugin.join("acme.jar"), jar).unwrap();

        let sink = |class: &str| (class.to_owned(), HostedKind::Sink);
        let expected = [sink("com.acme.FirstSink"), sink("com.acme.SecondSink")];
        assert_eq!(connectors(&plugin.join("acme.jar")).unwrap(), expected);
    }

    #[test]
    fn invalid_jar_file_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        for content in [&b""[..], b"no jar", &[&END[..], &[0xff; 18]].concat()] {
            let file = folder.path().join("a.jar");
            std::fs::write(&file, content).unwrap();
            connectors(&file).unwrap_err();
        }
    }
}
