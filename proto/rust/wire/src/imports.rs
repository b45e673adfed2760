//! Checks that clients can generate stubs from the public `.proto` files without the internal ones.

use prost::Message as _;
use prost_types::FileDescriptorSet;

const INTERNAL: [&str; 7] = [
    "towpath/v1/copy_checks.proto",
    "towpath/v1/copy_reports.proto",
    "towpath/v1/gaps.proto",
    "towpath/v1/limits.proto",
    "towpath/v1/raft.proto",
    "towpath/v1/run_checks.proto",
    "towpath/v1/sessions.proto",
];

#[test]
fn public_files_import_only_public_files() {
    let files = FileDescriptorSet::decode(crate::FILE_DESCRIPTOR_SET)
        .unwrap()
        .file;
    let is_public = |name: &str| name.starts_with("towpath/v1/") && !INTERNAL.contains(&name);
    for file in files.iter().filter(|file| is_public(file.name())) {
        for import in &file.dependency {
            assert!(is_public(import), "{} imports {import}", file.name());
        }
    }
}
