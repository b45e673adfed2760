//! Tests of local passwords, with a fake environment.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn environment(pairs: &[(&str, &str)]) -> impl Fn(&str) -> Option<OsString> {
    move |name| Some(pairs.iter().find(|(key, _)| *key == name)?.1.into())
}

/// Returns the text that was appended to the URL.
fn added(url: &str, pairs: &[(&str, &str)]) -> Result<String, PasswordFileError> {
    let completed = complete_from(url, &environment(pairs))?;
    Ok(completed
        .map(|completed| completed.url.replace(url, ""))
        .unwrap_or_default())
}

#[test]
fn a_variable_completes_only_its_engines_urls_without_a_login() {
    let pairs = [("PGPASSWORD", "p&/"), ("MYSQL_PWD", "m")];
    for (url, expected) in [
        ("postgres://u@h/d", "?password=p%26%2F"),
        ("jdbc:postgresql://h/d?user=u", "&password=p%26%2F"),
        ("MariaDB://u:@h/d", "?password=m"),
        ("mysql://u:own@h/d", ""),
        ("mysql://u:${file:/a/b:c}@h/d", ""),
        ("jdbc:mysql://h/d?user=u&Password=own", ""),
        ("postgresql://u@h/d?auth=iam", ""),
        ("opensearch://u@h/d", ""),
    ] {
        assert_eq!(added(url, &pairs).unwrap(), expected, "{url}");
    }
}

#[test]
fn the_first_matching_line_of_a_private_password_file_is_used() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join(".pgpass");
    let pairs = [("HOME", home.path().to_str().unwrap()), ("PGPASSWORD", "")];
    let named = [("PGPASSFILE", path.to_str().unwrap())];
    let url = "postgresql://u@h/d";
    assert_eq!(added(url, &pairs).unwrap(), "");
    assert!(added(url, &named).is_err());

    let text = "\u{feff}h:5432:d:u:one\r\n\\*:*:*:*:star\n::1:*:a b:*:two:x\nh:7:*:*:\n*:*:*:u:three";
    std::fs::write(&path, text).unwrap();
    let chmod = |mode| std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
    chmod(0o640);
    assert!(added(url, &pairs).unwrap_err().to_string().contains("chmod 600"));
    chmod(0o600);
    for (url, expected) in [
        (url, "?password=one"),
        ("postgresql://u@[::1]/a%20b", "?password=two"),
        ("postgresql://u@h:7/d", ""),
        ("jdbc:postgresql://h:8/d?user=u", "&password=three"),
        ("postgresql://other@h/d", ""),
        ("mysql://u@h/d", ""),
    ] {
        assert_eq!(added(url, &pairs).unwrap(), expected, "{url}");
        assert_eq!(added(url, &named).unwrap(), expected, "{url}");
    }
    assert_eq!(
        added(url, &[named[0], ("PGPASSWORD", "p")]).unwrap(),
        "?password=p"
    );
}

#[test]
fn variables_are_encoded_unless_they_start_the_url() {
    let pairs = [("URL", "mysql://u@h/d"), ("P", "a/%")];
    let resolve = |url| resolve_from(url, &environment(&pairs));
    assert_eq!(
        resolve("${env:URL}?password=${env:P}").unwrap(),
        "mysql://u@h/d?password=a%2F%25"
    );
    assert_eq!(resolve("a${file:/b:c}${env:").unwrap(), "a${file:/b:c}${env:");
    assert!(
        resolve("${env:UNSET}")
            .unwrap_err()
            .to_string()
            .contains("`UNSET`")
    );
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn an_escaped_line_matches_only_its_own_login(
        key in prop::array::uniform4(r"[a:\\*é ]{1,4}"),
        password in r"[a:\\*é #]{1,8}",
        changed in 0..4_usize,
        end in "(\r?\n)?",
    ) {
        let escape = |text: &String| text.replace('\\', r"\\").replace(':', r"\:").replace('*', r"\*");
        let line = key.iter().chain([&password]).map(escape).collect::<Vec<_>>().join(":") + &end;
        prop_assert_eq!(find_password(line.as_bytes(), &key), Some(password));

        let mut other = key;
        other[changed].push('a');
        prop_assert_eq!(find_password(line.as_bytes(), &other), None);
    }
}
