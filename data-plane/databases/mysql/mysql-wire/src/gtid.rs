//! Global transaction identifiers, and sets of them.

use std::collections::BTreeMap;
use std::fmt;

use bytes::BufMut;

use crate::Flavor;
use crate::error::Error;

/// MySQL numbers transactions from 1 to this.
pub(crate) const MAX_NUMBER: u64 = i64::MAX as u64 - 1;
const MAX_TAG_BYTES: usize = 32;

/// A server's UUID and a tag, which may be empty. MySQL numbers the transactions of each origin separately.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    pub(crate) uuid: Uuid,
    pub(crate) tag: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Uuid(pub(crate) [u8; 16]);

impl Uuid {
    fn parse(text: &str) -> Option<Self> {
        let digits = text.replace('-', "");
        let is_valid = digits.len() == 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = u128::from_str_radix(&digits, 16).ok().filter(|_| is_valid)?;
        Some(Self(number.to_be_bytes()))
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const OFFSETS: [usize; 16] = [0, 2, 4, 6, 9, 11, 14, 16, 19, 21, 24, 26, 28, 30, 32, 34];
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let mut text = [b'-'; 36];
        for (byte, offset) in self.0.into_iter().zip(OFFSETS) {
            text[offset] = DIGITS[usize::from(byte >> 4)];
            text[offset + 1] = DIGITS[usize::from(byte & 15)];
        }
        f.write_str(str::from_utf8(&text).map_err(|_| fmt::Error)?)
    }
}

/// Validates a tag, and converts it to lower case as the server does.
pub(crate) fn parse_tag(text: &str) -> Option<String> {
    let is_valid = text.len() <= MAX_TAG_BYTES
        && !text.starts_with(|c: char| c.is_ascii_digit())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_valid.then(|| text.to_ascii_lowercase())
}

/// One transaction. It prints as `uuid:number`, `uuid:tag:number` or `domain-server-sequence`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gtid(pub(crate) Identifier);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Identifier {
    MySql { origin: Origin, number: u64 },
    MariaDb { domain: u32, last: Last },
}

/// The last transaction of a MariaDB replication domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Last {
    pub(crate) server: u32,
    pub(crate) sequence: u64,
}

impl Gtid {
    /// # Errors
    /// If the text is not exactly one GTID of that kind of server.
    pub fn parse(flavor: Flavor, text: &str) -> Result<Self, Error> {
        let set = GtidSet::parse(flavor, text)?;
        let origins = set.origins.into_iter().map(|(origin, ranges)| match ranges[..] {
            [(number, last)] if number == last => Some(Identifier::MySql { origin, number }),
            _ => None,
        });
        let domains = set
            .domains
            .into_iter()
            .map(|(domain, last)| Some(Identifier::MariaDb { domain, last }));
        let mut found = origins.chain(domains);
        match (found.next(), found.next()) {
            (Some(Some(identifier)), None) => Ok(Self(identifier)),
            _ => Err(Error::permanent(format!("`{text}` is not a single GTID"))),
        }
    }

    /// Whether this is the next transaction of the server that wrote `previous`.
    pub fn follows(&self, previous: &Self) -> bool {
        match (&self.0, &previous.0) {
            (
                Identifier::MySql { origin, number },
                Identifier::MySql {
                    origin: other,
                    number: earlier,
                },
            ) => origin == other && *number == earlier + 1,
            (
                Identifier::MariaDb { domain, last },
                Identifier::MariaDb {
                    domain: other,
                    last: earlier,
                },
            ) => {
                (domain, last.server, last.sequence)
                    == (other, earlier.server, earlier.sequence.wrapping_add(1))
            }
            _ => false,
        }
    }

    /// What `gtid.source.includes` matches: the UUID, or MariaDB's `domain-server`.
    pub fn source(&self) -> String {
        match &self.0 {
            Identifier::MySql { origin, .. } => origin.uuid.to_string(),
            Identifier::MariaDb { domain, last } => format!("{domain}-{}", last.server),
        }
    }
}

impl fmt::Display for Gtid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Identifier::MySql { origin, number } if origin.tag.is_empty() => {
                write!(f, "{}:{number}", origin.uuid)
            }
            Identifier::MySql { origin, number } => write!(f, "{}:{}:{number}", origin.uuid, origin.tag),
            Identifier::MariaDb { domain, last } => write!(f, "{domain}-{}-{}", last.server, last.sequence),
        }
    }
}

/// Inclusive ranges, which are sorted and neither overlap nor touch.
type Ranges = Vec<(u64, u64)>;

/// A set of transactions. A MariaDB set holds the last transaction of each domain, which stands for all that have a
/// lower sequence number. A set prints as in Debezium's offsets, where a single MySQL transaction is `5-5`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GtidSet {
    flavor: Flavor,
    origins: BTreeMap<Origin, Ranges>,
    domains: BTreeMap<u32, Last>,
}

impl GtidSet {
    pub fn empty(flavor: Flavor) -> Self {
        Self {
            flavor,
            origins: BTreeMap::new(),
            domains: BTreeMap::new(),
        }
    }

    /// Parses a set as the server or Debezium writes it.
    pub fn parse(flavor: Flavor, text: &str) -> Result<Self, Error> {
        let mut set = Self::empty(flavor);
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let (parsed, expected) = match flavor {
                Flavor::MySql => (set.parse_origins(part), "MySQL's `uuid:first-last`"),
                Flavor::MariaDb => (set.parse_domain(part), "MariaDB's `domain-server-sequence`"),
            };
            parsed.ok_or_else(|| {
                Error::permanent(format!("`{part}` is not a valid GTID set; expected {expected}"))
            })?;
        }
        Ok(set)
    }

    fn parse_origins(&mut self, text: &str) -> Option<()> {
        let mut fields = text.split(':').map(str::trim);
        let mut origin = Origin {
            uuid: Uuid::parse(fields.next()?)?,
            tag: String::new(),
        };
        for field in fields {
            if field.starts_with(|c: char| c.is_ascii_digit()) {
                let (first, last) = field.split_once('-').unwrap_or((field, field));
                let first = first.parse().ok()?;
                let last = last.parse().ok()?;
                if first == 0 || first > last || last > MAX_NUMBER {
                    return None;
                }
                self.add_range(&origin, first, last);
            } else {
                origin.tag = parse_tag(field).filter(|tag| !tag.is_empty())?;
            }
        }
        Some(())
    }

    fn parse_domain(&mut self, text: &str) -> Option<()> {
        let (domain, rest) = text.split_once('-')?;
        let (server, sequence) = rest.split_once('-')?;
        let last = Last {
            server: server.parse().ok()?,
            sequence: sequence.parse().ok()?,
        };
        self.advance(domain.parse().ok()?, last);
        Some(())
    }

    pub fn flavor(&self) -> Flavor {
        self.flavor
    }

    pub fn is_empty(&self) -> bool {
        self.origins.is_empty() && self.domains.is_empty()
    }

    /// Adds the next transaction of the log. A MariaDB transaction replaces the last one of its domain even if its
    /// sequence number is lower, because the server resumes after the transaction that the set names.
    pub fn add(&mut self, gtid: &Gtid) {
        match &gtid.0 {
            Identifier::MySql { origin, number } => self.add_range(origin, *number, *number),
            Identifier::MariaDb { domain, last } => {
                self.domains.insert(*domain, *last);
            }
        }
    }

    fn add_range(&mut self, origin: &Origin, first: u64, last: u64) {
        let Some(ranges) = self.origins.get_mut(origin) else {
            self.origins.insert(origin.clone(), vec![(first, last)]);
            return;
        };
        let from = ranges.partition_point(|range| range.1 + 1 < first);
        let to = ranges.partition_point(|range| range.0 <= last + 1);
        if from == to {
            ranges.insert(from, (first, last));
        } else {
            ranges[from] = (first.min(ranges[from].0), last.max(ranges[to - 1].1));
            ranges.drain(from + 1..to);
        }
    }

    fn covers(&self, domain: u32, last: Last) -> bool {
        self.domains
            .get(&domain)
            .is_some_and(|known| known.sequence >= last.sequence)
    }

    fn advance(&mut self, domain: u32, last: Last) {
        if !self.covers(domain, last) {
            self.domains.insert(domain, last);
        }
    }

    pub fn contains(&self, gtid: &Gtid) -> bool {
        match &gtid.0 {
            Identifier::MySql { origin, number } => self.origins.get(origin).is_some_and(|ranges| {
                let range = ranges.get(ranges.partition_point(|range| range.1 < *number));
                range.is_some_and(|range| range.0 <= *number)
            }),
            Identifier::MariaDb { domain, last } => self.covers(*domain, *last),
        }
    }

    pub fn is_subset_of(&self, other: &Self) -> bool {
        self.subtract(other).is_empty()
    }

    /// Whether a stream that has read this set is known to have read `end` too. Unlike [`Self::is_subset_of`], this
    /// compares MariaDB's sequence numbers only within one server, because a replica's own numbers can be ahead of its
    /// primary's.
    pub fn has_reached(&self, end: &Self) -> bool {
        let has_same_server = |(domain, last): (&u32, &Last)| {
            self.domains
                .get(domain)
                .is_some_and(|own| own.server == last.server)
        };
        end.is_subset_of(self) && end.domains.iter().all(has_same_server)
    }

    /// Whether MariaDB's next transaction fails to raise its domain's sequence number, which `gtid_strict_mode` prevents.
    pub fn is_out_of_order(&self, next: &Gtid) -> bool {
        matches!(&next.0, Identifier::MariaDb { domain, last }
            if self.covers(*domain, *last) && self.domains.get(domain) != Some(last))
    }

    pub fn union(&self, other: &Self) -> Self {
        let mut union = self.clone();
        for (origin, ranges) in &other.origins {
            for (first, last) in ranges {
                union.add_range(origin, *first, *last);
            }
        }
        for (domain, last) in &other.domains {
            union.advance(*domain, *last);
        }
        union
    }

    /// The transactions that `other` lacks. For MariaDB, these are the domains in which this set is ahead.
    pub fn subtract(&self, other: &Self) -> Self {
        let mut rest = self.clone();
        rest.origins.retain(|origin, ranges| {
            if let Some(removed) = other.origins.get(origin) {
                *ranges = subtract_ranges(ranges, removed);
            }
            !ranges.is_empty()
        });
        rest.domains.retain(|domain, last| !other.covers(*domain, *last));
        rest
    }

    /// Keeps the transactions whose [`Gtid::source`] is admitted.
    pub fn retain_sources(&mut self, admits: &dyn Fn(&str) -> bool) {
        self.origins.retain(|origin, _| admits(&origin.uuid.to_string()));
        self.domains
            .retain(|domain, last| admits(&format!("{domain}-{}", last.server)));
    }

    /// Encodes MySQL's set for a binlog request. The format with tags needs MySQL 8.3, so it is used only if necessary.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let has_tags = self.origins.keys().any(|origin| !origin.tag.is_empty());
        let mut bytes = Vec::new();
        let count = self.origins.len() as u64;
        bytes.put_u64_le(if has_tags { 1 << 56 | count << 8 | 1 } else { count });

        for (origin, ranges) in &self.origins {
            bytes.put_slice(&origin.uuid.0);
            if has_tags {
                bytes.put_uint_le((origin.tag.len() as u64) << 1, 1);
                bytes.put_slice(origin.tag.as_bytes());
            }
            bytes.put_u64_le(ranges.len() as u64);
            for (first, last) in ranges {
                bytes.put_u64_le(*first);
                bytes.put_u64_le(last + 1);
            }
        }
        bytes
    }
}

fn subtract_ranges(ranges: &[(u64, u64)], removed: &[(u64, u64)]) -> Ranges {
    let mut rest = Vec::new();
    for &(mut first, last) in ranges {
        let later = &removed[removed.partition_point(|hole| hole.1 < first)..];
        for hole in later.iter().take_while(|hole| hole.0 <= last) {
            if first < hole.0 {
                rest.push((first, hole.0 - 1));
            }
            first = hole.1 + 1;
        }
        if first <= last {
            rest.push((first, last));
        }
    }
    rest
}

impl fmt::Display for GtidSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        let mut previous = None;
        for (origin, ranges) in &self.origins {
            if previous.replace(origin.uuid) != Some(origin.uuid) {
                write!(f, "{separator}{}", origin.uuid)?;
            }
            if !origin.tag.is_empty() {
                write!(f, ":{}", origin.tag)?;
            }
            for (first, last) in ranges {
                write!(f, ":{first}-{last}")?;
            }
            separator = ",";
        }

        for (domain, last) in &self.domains {
            write!(f, "{separator}{domain}-{}-{}", last.server, last.sequence)?;
            separator = ",";
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
