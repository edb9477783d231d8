//! The pins of a stream, which prevent records from being deleted until their holders drop them.
//!
//! `pins.json` holds all pins as of some point, and the [`pin_journal`](super::pin_journal) holds the later changes.
//! Only a forced truncation can delete pinned records. The pin is then marked as broken, which survives a crash.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};
use tracing::field::{DisplayValue, display};
use tracing::{info, warn};
use weir_types::ids::PinHolder;
use weir_types::snapshot::SnapshotKind;
use weir_types::store::{Pin, PinHold};
use weir_types::stream::StreamCut;
use weir_types::time::Millis;
use weir_types::{Error, Result};

use super::StreamState;
use super::pin_journal::{Journal, Line};
use crate::disk::{from_json, read_file, replace_file, to_json};

const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct PinsFile {
    version: u32,
    /// Incremented for each new file, to match a journal to its file.
    #[serde(default)]
    generation: u64,
    pins: Vec<Pin>,
}

/// The pins of one stream.
pub(crate) struct Pins {
    by_holder: BTreeMap<PinHolder, Pin>,
    /// Whether the files are known to match the state in memory.
    are_written: bool,
    generation: u64,
    /// The size of `pins.json`.
    bytes: u64,
    journal: Journal,
}

impl Pins {
    /// Returns the pins that are not broken, sorted by holder.
    pub(crate) fn holding(&self) -> impl Iterator<Item = &Pin> {
        self.by_holder.values().filter(|pin| pin.holds())
    }

    /// Loads the pins of the stream in `dir`.
    pub(super) fn read(dir: &Path) -> Result<Self> {
        let path = dir.join("pins.json");
        let (PinsFile { version: _, generation, pins }, bytes) = match read_file(&path)? {
            None => (PinsFile { version: VERSION, generation: 0, pins: Vec::new() }, 0),
            Some(bytes) => (from_json(&path, &bytes)?, bytes.len() as u64),
        };
        let mut by_holder: BTreeMap<_, _> = pins.into_iter().map(|pin| (pin.holder.clone(), pin)).collect();
        let (journal, lines) = Journal::open(dir, generation)?;
        for line in lines {
            match line {
                Line::Pin(pin) => drop(by_holder.insert(pin.holder.clone(), pin)),
                Line::Unpin(holder) => drop(by_holder.remove(&holder)),
                Line::Since(_) => {}
            }
        }
        Ok(Self { by_holder, are_written: true, generation, bytes, journal })
    }
}

impl StreamState {
    pub(crate) fn pins(&self) -> Vec<Pin> {
        self.pins.lock().by_holder.values().cloned().collect()
    }

    /// Returns the number of records that a pin retains, and the size of the segments that contain them.
    pub(crate) fn held_by(&self, pin: &Pin) -> PinHold {
        let cut = pin.cut.0.iter().filter(|_| pin.holds());
        let held = cut.filter_map(|(id, offset)| Some(self.partition(*id).ok()?.held_from(*offset)));
        held.fold(PinHold::default(), |sum, (records, bytes)| PinHold {
            records: sum.records + records,
            bytes: sum.bytes + bytes,
        })
    }

    /// Creates a pin, or moves the holder's existing pin.
    pub(crate) fn pin(&self, holder: PinHolder, cut: StreamCut, origin: String, now: Millis) -> Result<Pin> {
        let mut pins = self.pins.lock();
        self.check_cut(&cut)?;
        if cut.0.is_empty() {
            return Err(Error::invalid("a pin needs the offset of at least one partition"));
        }
        let known = pins.by_holder.get(&holder);
        if let Some(known) =
            known.filter(|known| known.cut == cut && known.origin == origin && known.holds() && pins.are_written)
        {
            // The pin is unchanged, for example when a snapshot completes without any new records.
            return Ok(known.clone());
        }
        let created_at_ms = known.map_or(now.0, |pin| pin.created_at_ms);
        let pin = Pin { holder: holder.clone(), cut, created_at_ms, broken_at_ms: None, origin };
        let before = pins.by_holder.insert(holder.clone(), pin.clone());
        if let Err(error) = self.write_change(&mut pins, &Line::Pin(pin.clone())) {
            match before {
                Some(before) => pins.by_holder.insert(holder, before),
                None => pins.by_holder.remove(&holder),
            };
            return Err(error);
        }
        info!(stream = %self.name, holder = %pin.holder, snapshot = about(&pin.holder), cut = %pin.cut, "pinned");
        Ok(pin)
    }

    /// Removes the holder's pin, if any. The pin stops retaining records even if the change cannot be written, because
    /// those records may be the reason why the disk is full.
    pub(crate) fn unpin(&self, holder: &PinHolder) -> Result<()> {
        let mut pins = self.pins.lock();
        if pins.by_holder.remove(holder).is_some() {
            info!(stream = %self.name, %holder, snapshot = about(holder), "unpinned");
            return self.write_change(&mut pins, &Line::Unpin(holder.clone()));
        }
        self.catch_up(&mut pins)
    }

    /// Persists a change that was just made in memory. After a failure, the files may hold either the old or the new
    /// state until the next successful write.
    fn write_change(&self, pins: &mut Pins, change: &Line) -> Result<()> {
        if !pins.are_written || !pins.journal.has_room(pins.bytes) {
            return self.write_pins(pins);
        }
        pins.are_written = false;
        pins.journal.append(pins.generation, change)?;
        pins.are_written = true;
        Ok(())
    }

    fn write_pins(&self, pins: &mut Pins) -> Result<()> {
        pins.are_written = false;
        // Increment even if the previous write reported a failure, because that file may still have reached the disk.
        pins.generation += 1;
        let all = pins.by_holder.values().cloned().collect();
        let file = to_json(&PinsFile { version: VERSION, generation: pins.generation, pins: all })?;
        replace_file(&self.dir.join("pins.json"), &file)?;
        pins.bytes = file.len() as u64;
        pins.journal.restart();
        pins.are_written = true;
        Ok(())
    }

    /// Rewrites the pins if an earlier write failed.
    pub(super) fn catch_up(&self, pins: &mut Pins) -> Result<()> {
        if pins.are_written { Ok(()) } else { self.write_pins(pins) }
    }

    /// Marks the pins that a forced truncation broke without persisting that fact. Called when the store opens.
    pub(crate) fn resume_pins(&self, now: Millis) {
        self.break_passed(&mut self.pins.lock(), now);
    }

    /// Marks the pins whose cut is before a partition's head as broken, and returns them. Only a forced truncation
    /// causes this.
    pub(super) fn break_passed(&self, pins: &mut Pins, now: Millis) -> Vec<Pin> {
        let heads: Vec<_> = self.open_partitions().map(|partition| (partition.id(), partition.head())).collect();
        let is_passed = |pin: &Pin| heads.iter().any(|(id, head)| pin.cut.get(*id).is_some_and(|held| held < *head));
        let mut broken = Vec::new();
        for pin in pins.by_holder.values_mut().filter(|pin| pin.holds() && is_passed(pin)) {
            pin.broken_at_ms = Some(now.0);
            let Pin { holder, cut, .. } = &*pin;
            warn!(stream = %self.name, %cut, %holder, snapshot = about(holder), "pin broken by a forced truncation");
            broken.push(pin.clone());
        }
        if !broken.is_empty()
            && let Err(error) = self.write_pins(pins)
        {
            warn!(stream = %self.name, %error, "broken pins could not be written yet");
        }
        broken
    }
}

/// Returns the holder for the `snapshot` field of a log event, or `None` if it is not a snapshot.
pub(super) fn about(holder: &PinHolder) -> Option<DisplayValue<&PinHolder>> {
    let is_snapshot = [SnapshotKind::Checkpoint, SnapshotKind::Savepoint]
        .iter()
        .any(|kind| holder.as_str().strip_prefix(kind.prefix()).is_some_and(|rest| rest.starts_with('-')));
    is_snapshot.then(|| display(holder))
}
