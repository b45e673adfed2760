//! Compares the character sets and collations with the servers' own.

use std::collections::BTreeMap;

use towpath_mysql_wire::{Charset, Connection, Flavor, charset_of_collation};

use crate::server::Server;

/// Returns every well-formed character among the candidates, and the server's conversion of it.
async fn characters(connection: &mut Connection, name: &str, is_multibyte: bool) -> Vec<(Vec<u8>, String)> {
    let mut candidates = "SELECT CHAR(i) c FROM n".to_owned();
    if is_multibyte {
        candidates.push_str(" UNION ALL SELECT CHAR(a.i, b.i) FROM n a, n b WHERE a.i > 128 AND b.i > 63");
    }
    candidates.push_str(match name {
        "ujis" | "eucjpms" => {
            " UNION ALL SELECT CHAR(143, a.i, b.i) FROM n a, n b WHERE a.i > 160 AND b.i > 160"
        }
        "gb18030" => {
            " UNION ALL SELECT CHAR(a.i, 48 + b.i, c.i, 48 + d.i) FROM n a, n b, n c, n d \
             WHERE a.i IN (129, 130, 131, 132, 144) AND b.i < 10 AND c.i > 128 AND d.i < 10"
        }
        _ => "",
    });
    let sql = format!(
        "WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 255) \
         SELECT c, CONVERT(CONVERT(c USING {name}) USING utf8mb4) FROM ({candidates}) candidates \
         WHERE HEX(CONVERT(c USING {name})) = HEX(c) AND CHAR_LENGTH(CONVERT(c USING {name})) = 1"
    );
    let rows = connection.query(&sql).await.unwrap();
    // MySQL converts the upper half of `ascii` to NULL here, because it is not well-formed.
    let pairs = rows
        .iter()
        .filter_map(|row| Some((row.cells().next()??.to_vec(), row.text(1)?.to_owned())));
    pairs.collect()
}

/// Returns the runs that `mappings.txt` lacks.
fn missing_runs(charset: Charset, characters: &[(Vec<u8>, String)]) -> Vec<String> {
    let mut codes = BTreeMap::new();
    for (bytes, expected) in characters {
        // MySQL lets the first byte of an `eucjpms` character pass as a whole one, and then drops it.
        if expected.is_empty() {
            continue;
        }
        let code = bytes.iter().fold(0, |code, byte| code << 8 | u32::from(*byte));
        let is_wrong = charset.decode(bytes).ok().as_deref() != Some(expected.as_str());
        let code = if bytes.len() == 3 { code & 0x7FFF } else { code };
        codes.insert(code, (expected.parse::<char>().unwrap(), is_wrong));
    }
    let codes: Vec<_> = codes
        .into_iter()
        .map(|(code, (target, is_wrong))| (code, target, is_wrong))
        .collect();
    let runs = codes.chunk_by(|a, b| match (a.1, b.1) {
        ('?', other) | (other, '?') => other == '?',
        (from, to) => a.0 + 1 == b.0 && u32::from(from) + 1 == u32::from(to),
    });
    let runs = runs.filter_map(|run| {
        let (first, target, _) = *run.iter().find(|code| code.2)?;
        let last = run.iter().rfind(|code| code.2)?.0;
        let codes = if first == last {
            format!("{first:X}")
        } else {
            format!("{first:X}-{last:X}")
        };
        Some(if target == '?' {
            format!("{codes}=?")
        } else {
            format!("{codes}={:X}", u32::from(target))
        })
    });
    runs.collect()
}

#[tokio::test]
async fn character_sets_convert_as_on_the_server() {
    let mut differences = Vec::new();
    for server in Server::shared("character sets").await {
        let mut connection = server.open().await;
        let sql = "SELECT character_set_name, maxlen FROM information_schema.character_sets";
        for row in connection.query(sql).await.unwrap() {
            let name = row.text(0).unwrap();
            let Some(charset) = Charset::named(name) else {
                assert_eq!(name, "binary");
                continue;
            };
            let sql = format!(
                "SELECT CAST(t AS BINARY), t FROM (SELECT CONVERT('aé€Ж漢ｶ😀~' USING {name}) t) sample"
            );
            let sample = &connection.query(&sql).await.unwrap()[0];
            if charset.decode(sample.cells().next().unwrap().unwrap()).unwrap() != sample.text(1).unwrap() {
                differences.push(format!("{:?}: {name} differs for the sample", server.flavor));
            }
            if !name.starts_with("utf") && name != "ucs2" {
                let characters = characters(&mut connection, name, row.text(1) != Some("1")).await;
                assert!(characters.len() > 100, "{name}");
                let runs = missing_runs(charset, &characters);
                differences.extend(
                    (!runs.is_empty()).then(|| format!("{:?}: {name} {}", server.flavor, runs.join(" "))),
                );
            }
        }
    }
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
}

#[tokio::test]
async fn every_server_collation_id_maps_to_the_correct_charset() {
    for server in Server::shared("collations").await {
        let table = match server.flavor {
            Flavor::MySql => "collations",
            Flavor::MariaDb => "collation_character_set_applicability",
        };
        let sql = format!("SELECT id, character_set_name FROM information_schema.{table}");
        let rows = server.open().await.query(&sql).await.unwrap();
        assert!(rows.len() > 200);
        for row in rows {
            let id = row.text(0).unwrap().parse().unwrap();
            assert_eq!(charset_of_collation(id), row.text(1), "{id}");
        }
    }
}
