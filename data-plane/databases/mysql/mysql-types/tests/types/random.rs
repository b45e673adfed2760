//! Seeded random SQL expressions for columns of every type.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use towpath_mysql_wire::quote_literal;

/// The types of both servers, separated by `;`.
pub(crate) const TYPES: &str = r#"TINYINT; TINYINT UNSIGNED; BOOLEAN; SMALLINT; SMALLINT UNSIGNED; MEDIUMINT;
    MEDIUMINT UNSIGNED; INT; INT UNSIGNED ZEROFILL; BIGINT; BIGINT UNSIGNED; FLOAT; FLOAT(12,3); FLOAT(30); REAL; DOUBLE;
    DECIMAL; DECIMAL(4,4); DECIMAL(15,6); DECIMAL(20,9) ZEROFILL; DECIMAL(38,10); DECIMAL(65,30); BIT; BIT(9); BIT(64);
    CHAR(5); CHAR(200); CHAR(9) CHARACTER SET utf16; VARCHAR(9) CHARACTER SET latin1; VARCHAR(300); NVARCHAR(9);
    VARCHAR(9) CHARACTER SET gbk; TINYTEXT CHARACTER SET cp1251; LONGTEXT; BINARY; BINARY(6); VARBINARY(9); MEDIUMBLOB;
    ENUM('a,b','it''s','\\','é '); SET('a','it''s','"q','d','e','f','g','h','i'); YEAR; DATE; TIME; TIME(1); TIME(4);
    TIME(6); DATETIME; DATETIME(2); DATETIME(3); DATETIME(6); TIMESTAMP NULL; TIMESTAMP(3) NULL; TIMESTAMP(5) NULL; JSON;
    POINT; GEOMETRY"#;
pub(crate) const MARIADB_TYPES: &str =
    "UUID; INET4; INET6; TEXT COMPRESSED; VARBINARY(900) COMPRESSED; YEAR(2)";

pub(crate) struct Random(SmallRng);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SmallRng::seed_from_u64(seed))
    }

    fn below(&mut self, limit: u32) -> u32 {
        self.0.random_range(0..limit)
    }

    pub(crate) fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices.choose(&mut self.0).unwrap()
    }

    fn repeat(&mut self, limit: u32, separator: &str, part: &dyn Fn(&mut Self) -> String) -> String {
        (0..self.below(limit))
            .map(|_| part(self))
            .collect::<Vec<_>>()
            .join(separator)
    }

    fn digits(&mut self, limit: u32) -> String {
        self.repeat(limit, "", &|random| random.below(10).to_string())
    }

    fn text(&mut self) -> String {
        let characters = [
            "a", "B", " ", "'", "\"", "\\", "\0", "\n", "\u{1f}", "é", "€", "ж", "中", "😀",
        ];
        quote_literal(&self.repeat(7, "", &|random| random.pick(&characters).to_owned()))
    }

    /// A date that can have a zero month or day, or a year of two digits.
    fn date(&mut self) -> String {
        let year = if self.below(4) == 0 {
            self.below(99)
        } else {
            self.below(9999)
        } + 1;
        format!("{year:04}-{:02}-{:02}", self.below(13), self.below(32))
    }

    fn time(&mut self, hours: u32) -> String {
        let hour = self.below(2) * self.below(hours);
        format!(
            "{hour:02}:{:02}:{:02}.{}0",
            self.below(60),
            self.below(60),
            self.digits(6)
        )
    }

    fn group(&mut self) -> String {
        self.pick(&["0000", "0000", "0000", "ffff", "11a0", "8007", "4b00"])
            .to_owned()
    }

    /// Values beyond a type's range rely on the server, which stores the nearest one if `sql_mode` is empty.
    pub(crate) fn value(&mut self, definition: &str) -> String {
        let sign = self.pick(&["", "-"]);
        match definition.split([' ', '(']).next().unwrap() {
            _ if self.below(15) == 0 => "NULL".to_owned(),
            "BIT" | "BIGINT" if sign.is_empty() => (self.0.random::<u64>() >> self.below(64)).to_string(),
            "BOOLEAN" => self.below(2).to_string(),
            "TINYINT" | "SMALLINT" | "MEDIUMINT" | "INT" | "BIGINT" | "BIT" => {
                format!("{sign}{}", self.0.random::<u64>() >> self.below(64))
            }
            "FLOAT" | "REAL" | "DOUBLE" => {
                format!(
                    "{sign}1.{}1e{}{}",
                    self.digits(17),
                    self.pick(&["", "-"]),
                    self.below(30)
                )
            }
            "DECIMAL" => {
                let limit = 1 + self.below(36);
                format!("{sign}0{}.{}0", self.digits(limit), self.digits(30))
            }
            "ENUM" => self.below(5).to_string(),
            "SET" => self.below(512).to_string(),
            "YEAR" if definition == "YEAR" => (1895 + self.below(265)).to_string(),
            "YEAR" => (1970 + self.below(100)).to_string(),
            "DATE" => format!("'{}'", self.date()),
            "TIME" => format!("'{sign}{}'", self.time(850)),
            "DATETIME" => format!("'{} {}'", self.date(), self.time(24)),
            "TIMESTAMP" => format!(
                "'{}-02-{:02} {}'",
                1965 + self.below(75),
                1 + self.below(28),
                self.time(24)
            ),
            "JSON" => format!("JSON_EXTRACT(JSON_ARRAY({}), '$[0]')", self.json(3)),
            "POINT" => format!("POINT({sign}1.{}0, {})", self.digits(9), self.below(90)),
            "GEOMETRY" => format!("ST_GeomFromText('LINESTRING(0 0, 1 {})', 3857)", self.below(90)),
            "UUID" => format!("'{}'", (0..8).map(|_| self.group()).collect::<String>()),
            "INET6" => format!("'{}'", (0..8).map(|_| self.group()).collect::<Vec<_>>().join(":")),
            "INET4" => format!("'{}.{}.0.{}'", self.below(256), self.below(2), self.below(2)),
            _ => format!("REPEAT({}, {})", self.text(), self.pick(&["1", "1", "60"])),
        }
    }

    pub(crate) fn json(&mut self, depth: u32) -> String {
        match self.below(if depth == 0 { 6 } else { 12 }) {
            0 => self
                .pick(&[
                    "NULL",
                    "TRUE",
                    "FALSE",
                    "CAST(7 AS UNSIGNED)",
                    "CAST(4000000000 AS UNSIGNED)",
                ])
                .to_owned(),
            1 => format!(
                "{}{}",
                self.pick(&["", "-"]),
                self.0.random::<u64>() >> self.below(64)
            ),
            2 => format!(
                "1.{}1e{}{}",
                self.digits(12),
                self.pick(&["", "-"]),
                self.below(12)
            ),
            3 => format!("-1{}.{}1", self.digits(20), self.digits(12)),
            4 if self.below(60) == 0 => "REPEAT('large', 14000)".to_owned(),
            4 => self.text(),
            5 => {
                let temporal = [
                    "CAST('2021-03-04' AS DATE)",
                    "TIME '-100:02:03.000001'",
                    "TIMESTAMP '2021-03-04 05:06:07.123456'",
                ];
                self.pick(&temporal).to_owned()
            }
            6..9 => format!(
                "JSON_ARRAY({})",
                self.repeat(4, ", ", &|random| random.json(depth - 1))
            ),
            _ => {
                let member = |random: &mut Self| format!("{}, {}", random.text(), random.json(depth - 1));
                format!("JSON_OBJECT({})", self.repeat(4, ", ", &member))
            }
        }
    }
}
