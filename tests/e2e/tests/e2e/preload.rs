//! Tests that the programs start with a preloaded library, as monitoring agents inject one.

use std::process::Command;

use crate::programs::program;

const LIBRARY: &str = "void free(void *);
    __attribute__((constructor)) static void load(void) { void *volatile nothing = 0; free(nothing); }";

#[test]
fn preloaded_library_may_call_free_before_the_first_allocation() {
    let folder = tempfile::tempdir().unwrap();
    let (source, library) = (folder.path().join("agent.c"), folder.path().join("agent.so"));
    std::fs::write(&source, LIBRARY).unwrap();
    let mut compile = Command::new("cc");
    compile.args(["-shared", "-fPIC", "-o"]).args([&library, &source]);
    assert!(compile.status().unwrap().success());

    let mut towpath = program("towpath");
    let output = towpath
        .arg("--version")
        .env("LD_PRELOAD", &library)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}
