//! A batch: consecutive records of one topic partition, whose offsets are committed once all its objects are uploaded.

use std::collections::BTreeMap;
use std::sync::Arc;

use towpath_connect::{ConnectorError, Result};

use crate::bucket::{Bucket, Lookup, Object, Offsets, Outcome, Upload};
use crate::expiry::Beginning;
use crate::format::{FileWriter, Layout, Row};
use crate::metadata::Metadata;
use crate::naming::Name;
use crate::rotation::Rotation;
use crate::spool::{Rows, Spool, frame, next_frame};
use crate::stamp::{Content, Stamp};

/// How many candidate names (`name`, `name_1`, `name_2`, ...) one call tries. The limit is needed because
/// `object_store` reports every conflict as an existing object.
const NAMES_AT_ONCE: usize = 10;

/// What an upload does if an object with the same name but different content already exists.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Existing {
    Replace,
    /// Replaces the object, unless it holds the records of another topic of the same name.
    ReplaceOwn,
    Keep,
}

pub(crate) struct Batch {
    pub(crate) first_offset: i64,
    pub(crate) last_offset: i64,
    pub(crate) first_time: i64,
    pub(crate) beginning: Beginning,
    pub(crate) deadline: Option<i64>,
    /// Whether the topic's retention has closed the batch.
    pub(crate) is_closed_early: bool,
    /// `None` if the topic has no ID, and with `Existing::Replace`.
    pub(crate) topic_id: Option<String>,
    /// If this batch replays a stored batch, the last offset of the stored batch. This batch then ends at that offset,
    /// ignoring rotation deadlines.
    pub(crate) stored_end: Option<i64>,
    pub(crate) ends_with_tombstone: bool,
    pub(crate) records: usize,
    pub(crate) bytes: usize,
    pub(crate) bytes_in_memory: usize,
    pub(crate) groups: BTreeMap<Name, Group>,
    /// The name of the first record's group. It is uploaded first, so if its object is missing, so are the rest.
    first_name: Name,
    existing: Existing,
    spool: Spool,
}

/// The records of a batch that share an object name. They form one object of values, plus optional ones of keys and
/// headers.
pub(crate) struct Group {
    offsets: Offsets,
    /// The size and checksums of the records, for the object's [`Stamp`]. Only with `Existing::Keep`.
    content: Option<Content>,
    objects: Vec<(Arc<Layout>, Rows)>,
    /// How many of the objects are stored; a retry continues with the next.
    uploaded: usize,
    /// The suffix (`_1`, `_2`, ...) to try next, or 0 for none. It is incremented whenever the name is already taken.
    copy: usize,
}

impl Batch {
    pub(crate) fn new(
        first_name: Name,
        first_offset: i64,
        first_time: i64,
        beginning: Beginning,
        rotation: &Rotation,
    ) -> Self {
        Self {
            first_offset,
            last_offset: first_offset,
            first_time,
            beginning,
            deadline: rotation.deadline(beginning.opened_at),
            is_closed_early: false,
            topic_id: None,
            stored_end: None,
            ends_with_tombstone: false,
            records: 0,
            bytes: 0,
            bytes_in_memory: 0,
            groups: BTreeMap::new(),
            first_name,
            existing: rotation.existing,
            spool: Spool::default(),
        }
    }

    /// Adds the rows of one record. The caller must have checked them with [`Group::accepts`].
    pub(crate) fn add(&mut self, name: Name, offset: i64, rows: &[Row]) {
        let group = self
            .groups
            .entry(name)
            .or_insert_with(|| Group::new(offset, rows, self.existing));
        group.offsets.last = offset;
        group.offsets.count += 1;
        self.last_offset = offset;
        self.records += 1;
        for ((_, kept), row) in group.objects.iter_mut().zip(rows) {
            let before = kept.latest.len();
            frame(&mut kept.latest, &row.bytes);
            self.bytes += row.bytes.len();
            self.bytes_in_memory += kept.latest.len() - before;
            if let Some(content) = &mut group.content {
                content.hash(&kept.latest[before..]);
            }
        }
        if let Some(content) = &mut group.content {
            content.end_record(offset);
        }
    }

    /// Whether the batch's last record has this name.
    pub(crate) fn ends_with(&self, name: &Name) -> bool {
        self.groups
            .get(name)
            .is_some_and(|group| group.offsets.last == self.last_offset)
    }

    pub(crate) async fn spill(&mut self) -> Result<()> {
        let objects = self.groups.values_mut().flat_map(|group| &mut group.objects);
        let rows = objects.map(|(_, rows)| rows).collect();
        self.spool.spill(rows).await?;
        self.bytes_in_memory = 0;
        Ok(())
    }

    /// Whether the bucket shows that the topic was recreated: it has the batch's first object with the topic's `suffix`,
    /// or has another topic's object without it.
    pub(crate) async fn finds_recreation(&self, bucket: &Bucket, suffix: &str) -> Result<bool> {
        if let Lookup::Found(found) = self.look_up_first(bucket, &self.first_name, 0).await?
            && found.has_other_topic(self.topic_id.as_deref())
        {
            return Ok(true);
        }

        let mut name = self.first_name.clone();
        name.add_suffix(suffix);
        Ok(matches!(
            self.look_up_first(bucket, &name, 0).await?,
            Lookup::Found(_)
        ))
    }

    pub(crate) fn add_suffix(&mut self, suffix: &str) {
        self.first_name.add_suffix(suffix);
        for (mut name, group) in std::mem::take(&mut self.groups) {
            name.add_suffix(suffix);
            self.groups.insert(name, group);
        }
    }

    /// Returns whether the bucket has an object that begins with this batch's first record. Sets `stored_end` if the
    /// clock has ended that object's batch.
    pub(crate) async fn find_stored(&mut self, bucket: &Bucket) -> Result<bool> {
        let content = self.groups[&self.first_name].content;
        for copy in 0..NAMES_AT_ONCE {
            let Lookup::Found(found) = self.look_up_first(bucket, &self.first_name, copy).await? else {
                break;
            };
            self.stored_end = match (content, found.stamp) {
                (Some(own), Some(stamp)) if stamp.content.first_checksum == own.first_checksum => {
                    Some(stamp.batch_end)
                }
                (None, _) if !found.has_other_topic(self.topic_id.as_deref()) => found.early_end,
                _ => continue,
            };
            return Ok(true);
        }
        Ok(false)
    }

    async fn look_up_first(&self, bucket: &Bucket, name: &Name, copy: usize) -> Result<Lookup> {
        let extension = &self.groups[&self.first_name].first_layout().extension;
        bucket
            .look_up(&name.path(self.first_offset, copy, extension)?)
            .await
    }

    /// Whether the upload has started: the first group is already stored.
    pub(crate) fn is_partly_stored(&self) -> bool {
        !self.groups.contains_key(&self.first_name)
    }

    /// Uploads the next group and removes it from the batch. Can be called again after an error.
    pub(crate) async fn upload_next(&mut self, bucket: &Bucket) -> Result<()> {
        let name = match self.groups.keys().next() {
            Some(name) if self.is_partly_stored() => name.clone(),
            _ => self.first_name.clone(),
        };
        let group = self.groups.get_mut(&name).expect("an empty batch is removed");

        let batch_end = self.last_offset;
        let is_early = self.is_closed_early || self.stored_end.is_some();
        let metadata = Metadata {
            stamp: group.content.map(|content| Stamp { batch_end, content }),
            topic_id: self.topic_id.clone(),
            early_end: (is_early && self.existing == Existing::ReplaceOwn).then_some(batch_end),
        };

        while let Some((layout, rows)) = group.objects.get(group.uploaded) {
            let object = Object {
                path: name.path(group.offsets.first, group.copy, &layout.extension)?,
                offsets: group.offsets,
                // Only the group's first object has metadata. It reserves the name for the key and header objects.
                metadata: if group.uploaded == 0 {
                    metadata.clone()
                } else {
                    Metadata::default()
                },
            };

            let mut upload = bucket.upload(&object);
            let outcome = loop {
                let writer = layout.writer(object.path.as_ref())?;
                let outcome = send(rows, &mut self.spool, writer, &mut upload).await;
                upload.clean_up().await;
                if !upload.retry_without_tags() {
                    break outcome?;
                }
            };

            match outcome {
                Outcome::Stored => group.uploaded += 1,
                Outcome::NameTaken => {
                    group.copy += 1;
                    if group.copy.is_multiple_of(NAMES_AT_ONCE) {
                        return Err(ConnectorError::retriable(
                            "the store reports a conflict for every name; check that the bucket is not being deleted",
                        ));
                    }
                }
            }
        }

        self.groups.remove(&name);
        Ok(())
    }
}

impl Group {
    fn new(first_offset: i64, rows: &[Row], existing: Existing) -> Self {
        let content = (existing == Existing::Keep).then(|| {
            let mut content = Content::default();
            for row in rows {
                content.hash(row.layout.outline.as_bytes());
            }
            content
        });
        Self {
            offsets: Offsets {
                first: first_offset,
                last: first_offset,
                count: 0,
            },
            content,
            objects: rows
                .iter()
                .map(|row| (Arc::clone(&row.layout), Rows::default()))
                .collect(),
            uploaded: 0,
            copy: 0,
        }
    }

    pub(crate) fn first_layout(&self) -> &Layout {
        &self.objects[0].0
    }

    pub(crate) fn accepts(&self, rows: &[Row]) -> bool {
        self.objects
            .iter()
            .map(|(layout, _)| layout)
            .eq(rows.iter().map(|row| &row.layout))
    }
}

async fn send(
    rows: &Rows,
    spool: &mut Spool,
    mut writer: Box<dyn FileWriter>,
    upload: &mut Upload<'_>,
) -> Result<Outcome> {
    for place in &rows.spilled {
        write(&spool.read(*place).await?, &mut *writer)?;
        upload.write(writer.take()).await?;
    }
    write(&rows.latest, &mut *writer)?;
    upload.write(writer.finish()?).await?;
    upload.finish().await
}

fn write(mut chunk: &[u8], writer: &mut dyn FileWriter) -> Result<()> {
    std::iter::from_fn(|| next_frame(&mut chunk)).try_for_each(|row| writer.push(row))
}
