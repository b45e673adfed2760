//! Tests unpacking with well-formed, damaged and malicious archives.

use std::io::Cursor;

use flate2::Compression;
use flate2::write::GzEncoder;
use proptest::prelude::*;
use tempfile::TempDir;
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::*;

/// The target folder. It is deep enough that the `..` components of the tests' names stay inside the temporary folder.
const TARGET: &str = "1/2/3/4/unpacked";

fn zip_of(names: &[&str]) -> Vec<u8> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for name in names {
        zip.start_file(name, SimpleFileOptions::default()).unwrap();
        zip.write_all(b"content").unwrap();
    }
    zip.finish().unwrap().into_inner()
}

/// Writes the names into the headers directly, because the builder rejects unsafe ones.
fn tar_of(entries: &[(&str, EntryType)]) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for (name, kind) in entries {
        let content: &[u8] = if kind.is_file() { b"content" } else { b"" };
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.as_old_mut().linkname[..2].copy_from_slice(b"..");
        header.set_entry_type(*kind);
        header.set_mode(0o644);
        header.set_size(content.len() as u64);
        header.set_cksum();
        tar.append(&header, content).unwrap();
    }
    tar.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = folder.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let mut found: Vec<_> = entries
        .flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] })
        .collect();
    found.sort();
    found
}

/// Unpacks the bytes, checks that no file appeared outside the target, and returns the files below the plugin's root.
fn unpack_in(scratch: &TempDir, bytes: &[u8], limits: Limits) -> Result<Vec<String>, String> {
    let archive = scratch.path().join("archive");
    let target = scratch.path().join(TARGET);
    fs::create_dir_all(target.parent().unwrap()).unwrap();
    fs::write(&archive, bytes).unwrap();
    let outcome = unpack(&archive, "acme", &target, limits, &CancellationToken::new());

    let mut outside = files(scratch.path());
    outside.retain(|file| !file.starts_with(&target));
    assert_eq!(outside, [archive]);
    let root = outcome.map_err(|error| error.to_string())?;
    let relative = |file: &PathBuf| file.strip_prefix(&root).unwrap().display().to_string();
    Ok(files(&root).iter().map(relative).collect())
}

fn unpacked(bytes: &[u8]) -> Result<Vec<String>, String> {
    unpack_in(&tempfile::tempdir().unwrap(), bytes, LIMITS)
}

#[test]
fn plugin_archive_format_is_detected_by_content() {
    let tar = tar_of(&[
        ("pax_global_header", EntryType::XGlobalHeader),
        ("./", EntryType::Directory),
        ("./acme/a.jar", EntryType::Regular),
    ]);
    for (bytes, expected) in [
        (
            zip_of(&["acme-1/lib/a.jar", "acme-1/manifest.json"]),
            "lib/a.jar manifest.json",
        ),
        (
            zip_of(&["META-INF/MANIFEST.MF", "a.jar"]),
            "META-INF/MANIFEST.MF a.jar",
        ),
        (zip_of(&["acme/Sink.class"]), "acme.jar"),
        (
            zip_of(&["META-INF/MANIFEST.MF", "acme/Sink.class", "nested.jar"]),
            "acme.jar",
        ),
        (zip_of(&["python/towpath-plugin.json"]), "towpath-plugin.json"),
        (
            zip_of(&["python/towpath-plugin.json", "__MACOSX/._python", ".DS_Store"]),
            "towpath-plugin.json",
        ),
        (
            tar_of(&["._acme", "acme/._a.jar", "acme/a.jar"].map(|name| (name, EntryType::Regular))),
            "a.jar",
        ),
        (gzip(&tar), "a.jar"),
        (tar, "a.jar"),
    ] {
        assert_eq!(unpacked(&bytes).unwrap().join(" "), expected);
    }
}

#[test]
fn plugin_archive_is_rejected_if_unsafe_damaged_or_without_a_plugin() {
    let through = |kind| tar_of(&[("link", kind), ("link/a.jar", EntryType::Regular)]);
    let mut linking = ZipWriter::new(Cursor::new(Vec::new()));
    linking
        .add_symlink("link", "..", SimpleFileOptions::default())
        .unwrap();
    let mut damaged = gzip(&tar_of(&[("a.jar", EntryType::Regular)]));
    let checksum_at = damaged.len() - 8;
    damaged[checksum_at] ^= 1;
    for (bytes, expected) in [
        (zip_of(&["a.jar", "../b.jar"]), "outside the plugin's folder"),
        (
            tar_of(&[("a/../../b.jar", EntryType::Regular)]),
            "outside the plugin's folder",
        ),
        (through(EntryType::Symlink), "is a link"),
        (through(EntryType::Link), "is a link"),
        (through(EntryType::Fifo), "special file"),
        (linking.finish().unwrap().into_inner(), "is a link"),
        (damaged, "checksum"),
        (zip_of(&["src/Sink.java"]), "contains no jar"),
        (b"<html>".to_vec(), "not a ZIP archive"),
    ] {
        let error = unpacked(&bytes).unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
    }

    let scratch = tempfile::tempdir().unwrap();
    let absolute = zip_of(&[scratch.path().join("b.jar").to_str().unwrap()]);
    let error = unpack_in(&scratch, &absolute, LIMITS).unwrap_err();
    assert!(error.contains("outside the plugin's folder"), "{error}");
}

#[test]
fn plugin_archive_limits_apply_to_the_total() {
    let archive = zip_of(&["a.jar", "b.jar"]);
    let within =
        |entries, bytes| unpack_in(&tempfile::tempdir().unwrap(), &archive, Limits { entries, bytes });
    assert_eq!(within(2, 14).unwrap(), ["a.jar", "b.jar"]);
    assert_eq!(within(1, 14).unwrap_err(), "the archive has more than 1 entries");
    assert_eq!(
        within(2, 13).unwrap_err(),
        "the archive unpacks to more than 13 bytes"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn plugin_archive_entry_is_rejected_only_if_it_names_a_parent(
        parts in prop::collection::vec(prop::sample::select(&["a", ".", "..", "...", "..a", "..\\a"][..]), 0..4),
    ) {
        let name = [&parts[..], &["x.jar"]].concat().join("/");
        for bytes in [zip_of(&[&name]), tar_of(&[(&name, EntryType::Regular)])] {
            prop_assert_eq!(unpacked(&bytes).is_err(), parts.contains(&".."), "{}", name);
        }
    }
}
