//! The filesystem source. A split is a file or a byte range of one. Its position is a record count, or a byte offset in
//! an Avro container. The source reader adds the files that [`Lister`] finds as further splits.
//!
//! Files are read one at a time, unless watermark alignment is on. The source then samples the beginning of each file,
//! and alternates between the files whose event times overlap.
//!
//! A dedicated thread per file reads, decompresses and splits the input, at most [`CHUNKS_AHEAD`] chunks ahead. That
//! thread also decodes text formats and Parquet. The compute thread decodes the other formats, which may have to wait
//! for a schema.
//!
//! To resume from a record count, the source rereads the split from the start and skips the earlier records.

use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow_schema::SchemaRef;
use async_trait::async_trait;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tracing::{debug, warn};
use weir_connector_control::filesystem::input;
use weir_connector_control::filesystem::listing::TableFiles;
use weir_connector_control::filesystem::version;
use weir_connector_kinds::filesystem as kind;
use weir_connector_kinds::formats::{CSV_SKIP_LINES, JSON_MULTI_LINE, PARQUET_STRICT};
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::dead_letters::DeadLetter;
use weir_dataflow::listing::{FileIdentity, FileLister, FileVersion, ListedFile};
use weir_dataflow::source::{FileSource, Source, SourceContext, SourceEvent};
use weir_dataflow::warnings::SourceWarnings;
use weir_storage::{FileReader, Location};
use weir_types::connector::settings::REPLAY;
use weir_types::graph::ConnectorSpec;
use weir_types::snapshot::SplitPosition;
use weir_types::split_state::SplitState;
use weir_types::{Code, Error, Result};

use super::lines::Chunk;
use super::lister::{self, Lister, VersionTracker};
use super::metadata::{LocatedFile, Metadata};
use super::texts::Texts;
use super::uploads::WriteWatch;
use super::{Reading, binary, folders, in_file};
use crate::format::layout::Layout;
use crate::format::parquet::fit::Rounding;
use crate::format::parquet::pruning::RowGroupFilter;
use crate::format::rows::{BadRecords, DecodeWarning, Decoded, Decoder};
use crate::format::{self, parquet};
use crate::thread;

/// The maximum number of chunks queued between the reader thread and the compute thread.
const CHUNKS_AHEAD: usize = 2;
/// The number of records in a sample.
const SAMPLE_ROWS: usize = 256;
/// The number of files that are sampled concurrently.
const SAMPLES_AHEAD: usize = 8;
/// The maximum number of open local text files, whose buffers are small.
const OPEN_TEXTS_MAX: usize = 128;
/// The maximum number of other open files.
const OPEN_FILES_MAX: usize = 16;
/// A file that is opened in addition to this many is read in batches of [`SAMPLE_ROWS`], to limit the memory of all.
const FULL_SIZE_FILES_MAX: usize = 4;

/// Reads the files of its splits.
pub(super) struct FilesystemSource {
    table: String,
    table_files: Arc<TableFiles>,
    row_group_filter: RowGroupFilter,
    reading: Reading,
    /// Consecutive files share a decoder, because the checks of change events remember earlier rows. An open file borrows
    /// it. Parquet needs none.
    decoder: Option<Decoder>,
    connector: ConnectorSpec,
    io: Handle,
    metadata: Arc<Metadata>,
    lister: Lister,
    layout: Layout,
    batch_size: BatchSize,
    /// Whether new files may be discovered.
    is_monitored: bool,
    files: Vec<SplitFile>,
    /// The splits before this index are finished.
    first_unfinished: usize,
    /// The lookup of the next file, which may need a request.
    locating: Option<(usize, JoinHandle<Result<Located>>)>,
    /// The files that are being read, by split.
    open: BTreeMap<usize, Open>,
    /// The split that watermark alignment wants next.
    preferred: Option<usize>,
    /// The splits whose samples were requested and have not been started.
    unsampled: VecDeque<usize>,
    sampling: VecDeque<Open>,
    /// The events to emit before the next rows.
    news: VecDeque<SourceEvent>,
    skipped: u64,
    warnings: SourceWarnings,
    dead_letters: Vec<DeadLetter>,
}

/// A file, and the outcome of opening it if that was necessary to find it.
type Located = (LocatedFile, Option<Result<FileReader>>);

struct SplitFile {
    relative: String,
    position: u64,
    end: Option<u64>,
    /// The bytes of a text file that is divided into several splits.
    range: Option<Range<u64>>,
    finished: bool,
    version: SplitState,
    /// The version of a file that the subtask has listed, and whether it is that of the opened file.
    listed: Option<(FileVersion, bool)>,
    identity: Option<FileIdentity>,
}

impl SplitFile {
    fn new(split: &SplitPosition) -> Result<Self> {
        let relative = kind::parse_file(&split.split)?;
        Ok(Self {
            relative,
            position: split.offset,
            end: split.end,
            range: kind::parse_text_range(&split.split),
            finished: split.finished,
            version: split.context.state.clone(),
            listed: None,
            identity: None,
        })
    }

    fn listed(ListedFile { path, version, identity }: ListedFile, position: u64) -> Self {
        Self {
            relative: path,
            position,
            end: None,
            range: None,
            finished: false,
            version: version::encode(version.bytes, version.modified_ms),
            listed: Some((version, false)),
            identity,
        }
    }

    /// Returns the split's initial event. A queued file reports a backlog, so that it is not considered idle.
    fn news(&self, split: usize) -> SourceEvent {
        match self.finished {
            true => SourceEvent::SplitFinished { split },
            false => SourceEvent::Backlog { split, is_empty: false },
        }
    }
}

struct Open {
    split: usize,
    file: Arc<LocatedFile>,
    chunks: mpsc::Receiver<Result<Read>>,
    /// A chunk that has been received but not decoded yet.
    chunk: Option<Read>,
    /// The file's decoder, unless its thread has it.
    decoder: Option<Decoder>,
    /// The version of a listed file, once its thread has opened it.
    version: Option<FileVersion>,
}

impl Open {
    /// Returns the rows at `position` and the position after them, or `None` at the end of the file. Cancel safe.
    async fn next(&mut self, reading: Reading, position: u64) -> Result<Option<(Decoded, u64)>> {
        loop {
            if self.chunk.is_none() {
                self.chunk = self.chunks.recv().await.transpose()?;
            }
            if let (Some(Read::Records(chunk)), Some(decoder)) = (&self.chunk, &mut self.decoder) {
                decoder.prepare(&chunk.records().collect::<Vec<_>>()).await?;
            }
            match self.chunk.take() {
                Some(Read::Opened(version)) => self.version = Some(version),
                Some(Read::Decoder(decoder)) => self.decoder = Some(*decoder),
                Some(Read::Rows(decoded, records)) => return Ok(Some((decoded, position + records as u64))),
                Some(Read::Records(chunk)) => {
                    return Ok(Some((
                        self.decode(reading, &chunk)?,
                        chunk.next.unwrap_or(position + chunk.len() as u64),
                    )));
                }
                None => return Ok(None),
            }
        }
    }

    fn decode(&mut self, reading: Reading, chunk: &Chunk) -> Result<Decoded> {
        let Some(decoder) = &mut self.decoder else { return Err(Error::internal("Parquet has no record decoder")) };
        let path = &self.file.location;
        let place = |index: usize| match (reading, chunk.line(index)) {
            (Reading::Blocks, 0) => format!("the schema of {path}"),
            (Reading::Blocks, at) => format!("the block at byte {at} of {path}"),
            (_, number) => format!("record {number} of {path}"),
        };
        decoder.append(chunk.records(), place)?;
        decoder.finish()
    }
}

/// A message from a file's reader thread.
enum Read {
    /// The version of a listed file. It precedes the records, and may follow them with a more complete checksum.
    Opened(FileVersion),
    Records(Chunk),
    /// Decoded rows, and the number of records that they came from.
    Rows(Decoded, usize),
    /// The file has been read, and its thread returns the decoder.
    Decoder(Box<Decoder>),
}

impl FilesystemSource {
    pub(super) fn new(context: SourceContext) -> Result<Self> {
        let SourceContext { spec, splits, batch_size, io, name, .. } = context;
        let source = name.rsplit_once('-').map_or(name.as_str(), |(source, _subtask)| source);
        let layout = Layout::new(&spec.scan_schema, &spec.metadata);
        let files = splits.iter().map(SplitFile::new).collect::<Result<Vec<_>>>()?;
        let reading = Reading::new(&spec.connector, layout.physical.fields().len())?;
        let decoder = match reading {
            Reading::RowGroups => None,
            _ => Some(format::file_decoder(&spec.connector, Arc::clone(&layout.physical), &io)?),
        };
        let filter = spec.split_filter.as_ref().map_or("", |filter| &filter.text);
        let lister = Lister {
            files: Arc::new(TableFiles::of(&spec.connector)?),
            metadata: Arc::new(Metadata::new(&spec)?),
            connector: spec.connector.clone(),
            reading,
            warnings: SourceWarnings::default(),
            last: lister::shared_listing(&format!("{source} {filter}")),
        };
        Ok(Self {
            table_files: Arc::clone(&lister.files),
            row_group_filter: RowGroupFilter::of(&spec),
            metadata: Arc::clone(&lister.metadata),
            warnings: lister.warnings.clone(),
            lister,
            first_unfinished: 0,
            reading,
            decoder,
            io,
            news: files.iter().enumerate().map(|(split, file)| file.news(split)).collect(),
            files,
            is_monitored: kind::monitor_interval(&spec.connector).is_some(),
            table: spec.table,
            connector: spec.connector,
            layout,
            batch_size,
            locating: None,
            open: BTreeMap::new(),
            preferred: None,
            unsampled: VecDeque::new(),
            sampling: VecDeque::new(),
            skipped: 0,
            dead_letters: Vec::new(),
        })
    }

    /// Looks up the file of the next split. If the future is dropped, the next call continues the same lookup.
    async fn locate(&mut self, split: usize) -> Result<Located> {
        self.locating.take_if(|(located, _)| *located != split);
        let (_, lookup) = self.locating.get_or_insert_with(|| {
            let files = Arc::clone(&self.table_files);
            let file = &self.files[split];
            let mut relative = file.relative.clone();
            let identified = file.identity.zip(file.listed).map(|(identity, (version, _))| {
                (
                    self.lister.clone(),
                    ListedFile { path: relative.clone(), version, identity: Some(identity) },
                    identity,
                )
            });
            let is_required = file.position > 0 || self.connector.has(&REPLAY);
            let needs_info = self.metadata.needs_info();
            let lookup = self.io.spawn_blocking(move || {
                let opened = identified.map(|(lister, listed, identity)| {
                    let (path, file) = lister.reopen(&listed, identity, is_required)?;
                    relative = path;
                    Ok(file)
                });
                let location = files.location(&relative)?;
                let info = if needs_info { files.storage.stat(&location)? } else { None };
                Ok((LocatedFile { location, relative, info }, opened))
            });
            (split, lookup)
        });
        let located = lookup.await;
        self.locating = None;
        located.unwrap_or_else(|_| Err(Error::internal("a file operation was interrupted")))
    }

    /// Starts to read a file, or only a sample of it.
    async fn open(&mut self, split: usize, is_sample: bool) -> Result<Open> {
        let is_full_size = !is_sample && self.open.len() < FULL_SIZE_FILES_MAX;
        let batch_size = if is_full_size { self.batch_size.clone() } else { BatchSize::fixed(SAMPLE_ROWS) };
        let (located, opened) = self.locate(split).await?;
        let located = Arc::new(located);
        let file = &self.files[split];
        let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
        if !self.metadata.is_wanted(&located) {
            // Dropping the sender makes the pruned file end immediately.
            return Ok(Open { split, file: located, chunks, chunk: None, decoder: None, version: None });
        }
        let path = located.location.clone();
        let range = file.range.clone();
        let filter = self.row_group_filter.clone();
        let SplitFile { position, end, .. } = *file;
        let reading = self.reading;
        let columns = Arc::clone(&self.layout.physical);
        let connector = self.connector.clone();
        let io = self.io.clone();
        let mut decoder = self.decoder.take();
        if decoder.is_none() && matches!(reading, Reading::Blocks | Reading::Delimited) {
            decoder = Some(format::file_decoder(&connector, Arc::clone(&columns), &io)?);
        }
        let lent = decoder.take_if(|_| matches!(reading, Reading::Texts(..)));
        let is_replay = self.connector.has(&REPLAY);
        let listed = file.version.clone();
        let is_partial = position > 0 || end.is_some() || range.is_some();
        let allows_changes = self.connector.boolean(kind::ALLOW_CHANGED_FILES, false)?;
        let checks_version = is_partial && !allows_changes;
        // A file in a monitored directory may be deleted before it is read. Tolerate that only for whole files, because
        // other splits of a divided file may have been read.
        let may_be_gone = self.is_monitored && !checks_version;
        let expected = if is_sample || is_replay { None } else { file.listed.map(|(version, _)| version) };
        let read_version = file.listed.map(|(version, _)| version);
        // Only a listing can continue a file, and only a local file can change while it is open.
        let can_continue = read_version.is_some() && !is_replay && path.is_local();
        let quiet_period = if can_continue { kind::quiet_period(&connector) } else { None };
        let is_monitored = self.is_monitored;
        let table = self.table.clone();
        let files = Arc::clone(&self.table_files);
        thread::spawn("file", move || {
            let read = |file: &FileReader| -> Result<()> {
                let is_text = matches!(reading, Reading::Texts(..));
                let is_cancelled = || sender.is_closed();
                let watch = quiet_period.map(|period| WriteWatch::new(file, period, &is_cancelled));
                let watch = watch.as_ref();
                let guard = version::RewriteGuard::new(file);
                let send = |read: Read| {
                    // The reader of text has a guard of its own.
                    let checked = if is_text { Ok(()) } else { guard.check() };
                    let is_intact = checked.is_ok();
                    sender.blocking_send(checked.map(|()| read)).is_ok() && is_intact
                };
                let take = |chunk| send(Read::Records(chunk));
                let take_rows = |rows, records| send(Read::Rows(rows, records));
                let tracker = expected.map(|listed| VersionTracker::start(file, listed, is_monitored)).transpose()?;
                if let Some(tracker) = &tracker {
                    let _cancelled = sender.blocking_send(Ok(Read::Opened(tracker.opened)));
                }
                let outcome = thread::guarded(|| match reading {
                    Reading::Texts(framing, header) => {
                        let names = columns.fields().iter().map(|field| field.name().clone()).collect();
                        // Create a new decoder if another file has borrowed the shared one.
                        let unicode = input::without_contradicted_charset(&connector, file)?;
                        let create = || format::file_decoder(unicode.as_ref().unwrap_or(&connector), columns, &io);
                        let decoder = lent.filter(|_| unicode.is_none()).map_or_else(create, Ok)?;
                        let is_multi_line = connector.boolean(JSON_MULTI_LINE, false)?;
                        let title_lines = connector.integer(CSV_SKIP_LINES, 0)?;
                        let mut texts =
                            Texts { framing, is_multi_line, title_lines, header, columns: names, decoder, watch };
                        texts.read(file, range.as_ref(), position, &batch_size, take_rows)?;
                        if unicode.is_none() {
                            let _cancelled = sender.blocking_send(Ok(Read::Decoder(Box::new(texts.decoder))));
                        }
                        Ok(())
                    }
                    Reading::Blocks => binary::read_blocks(file, (position, end), &batch_size, take),
                    Reading::Delimited => binary::read_delimited(file, position, &batch_size, take),
                    Reading::RowGroups => {
                        read_parquet(file, &connector, columns, &filter, position, &batch_size, take_rows)
                    }
                });
                if let Err(error) = outcome {
                    // A compressed or binary file is invalid until it is complete.
                    let may_be_truncated = (!is_text || error.code == Code::Io) && guard.check().is_ok();
                    if !may_be_truncated || watch.is_none_or(WriteWatch::await_completion) {
                        return Err(error);
                    }
                    debug!(table, file = %path, %error, "file is still being written");
                }
                if let Some(tracker) = tracker.filter(|_| !sender.is_closed()) {
                    let version = tracker.finish(file, watch.is_some_and(WriteWatch::has_changed));
                    let _cancelled = sender.blocking_send(Ok(Read::Opened(version)));
                }
                Ok(())
            };
            let is_identified = opened.is_some();
            let read = match opened.unwrap_or_else(|| files.storage.open(&path)) {
                Ok(file) if is_replay => version::check(&file, &listed).and_then(|()| read(&file)),
                Ok(file) if checks_version => version::check_partial_read(&file, &listed)
                    .or_else(|changed| match read_version {
                        Some(read) if lister::continues(&file, read)? => Ok(()),
                        _ => Err(changed),
                    })
                    .and_then(|()| read(&file)),
                Ok(file) => read(&file),
                Err(missing) if missing.code == Code::NotFound && is_replay => {
                    Err(missing.with_hint("A rebuild needs the files that the job has read."))
                }
                Err(missing) if missing.code == Code::NotFound => {
                    let missing = missing.with_hint(missing_file_hint(is_monitored && checks_version));
                    let is_replaced = is_identified && path.as_local().is_some_and(Path::exists);
                    let skipped = match may_be_gone {
                        true if is_replaced => Ok(()),
                        true => pass_over(&table, &files.root, &path, missing),
                        false => Err(missing),
                    };
                    if skipped.is_ok() && expected.is_some() {
                        // Without a version, the file counts as new if a later listing has it again.
                        let _cancelled = sender.blocking_send(Ok(Read::Opened(FileVersion::default())));
                    }
                    skipped
                }
                Err(error) => Err(error),
            };
            if let Err(error) = read {
                // The receiver is gone if the subtask was cancelled.
                let _ = sender.blocking_send(Err(error));
            }
        })?;
        Ok(Open { split, file: located, chunks, chunk: None, decoder, version: None })
    }

    /// Selects the split to read next.
    fn select(&mut self) -> Option<usize> {
        self.first_unfinished += self.files[self.first_unfinished..].iter().take_while(|file| file.finished).count();
        let is_light = matches!(self.reading, Reading::Texts(..)) && self.table_files.root.is_local();
        let may_open = self.open.len() < if is_light { OPEN_TEXTS_MAX } else { OPEN_FILES_MAX };
        let is_readable = |split: &usize| !self.files[*split].finished && (may_open || self.open.contains_key(split));
        self.preferred
            .filter(is_readable)
            .or_else(|| self.open.keys().next().copied())
            .or_else(|| (self.first_unfinished < self.files.len()).then_some(self.first_unfinished))
    }

    /// Returns the next sample that was requested. A file without rows has none.
    async fn next_sample(&mut self) -> Result<Option<SourceEvent>> {
        loop {
            while self.sampling.len() < SAMPLES_AHEAD
                && let Some(&split) = self.unsampled.front()
            {
                let open = self.open(split, true).await?;
                self.sampling.push_back(open);
                self.unsampled.pop_front();
            }
            let Some(open) = self.sampling.front_mut() else { return Ok(None) };
            let rows = open.next(self.reading, 0).await?.map(|(decoded, _)| decoded.rows);
            if rows.as_ref().is_some_and(|rows| rows.num_rows() == 0) {
                continue;
            }
            if let Some((Open { split, file, .. }, rows)) = self.sampling.pop_front().zip(rows) {
                return Ok(Some(SourceEvent::Sample { split, rows: self.assemble(&file, &rows)? }));
            }
        }
    }

    fn rows(&mut self, split: usize, file: &LocatedFile, decoded: Decoded, next_offset: u64) -> Result<SourceEvent> {
        let path = &file.location;
        decoded.count_losses(&self.table, &self.warnings);
        if decoded.skipped > 0 {
            self.skipped += decoded.skipped as u64;
            let skipped = decoded.skipped;
            let total = self.skipped;
            warn!(table = %self.table, file = %path, skipped, total, "malformed records skipped");
        }
        let Decoded { rows, ops, bad_records, .. } = decoded;
        self.dead_letters = bad_records.letters.into_iter().map(|(_, letter)| letter).collect();
        let rows = self.assemble(file, &rows)?;
        self.files[split].position = next_offset;
        Ok(SourceEvent::Rows { split, rows, ops, next_offset, event_time_max_ms: None })
    }

    /// Adds the metadata and partition columns to decoded rows.
    fn assemble(&mut self, file: &LocatedFile, rows: &RecordBatch) -> Result<RecordBatch> {
        let is_strict = weir_connector_kinds::formats::is_strict(&self.connector);
        self.layout.assemble(rows, |key, data_type| {
            let column = self.metadata.column(key, file, rows.num_rows())?;
            folders::check_partition_type(key, &column, data_type, is_strict)
                .map_err(|error| in_file(&file.location, error))?;
            Ok(column)
        })
    }
}

#[async_trait(?Send)]
impl Source for FilesystemSource {
    fn warnings(&self) -> Option<&SourceWarnings> {
        Some(&self.warnings)
    }

    fn take_dead_letters(&mut self) -> Vec<DeadLetter> {
        std::mem::take(&mut self.dead_letters)
    }

    async fn next(&mut self) -> Result<SourceEvent> {
        loop {
            if let Some(event) = self.news.pop_front() {
                return Ok(event);
            }
            if let Some(sample) = self.next_sample().await? {
                return Ok(sample);
            }
            let Some(split) = self.select() else { return Ok(SourceEvent::End) };
            let Some(open) = self.open.get_mut(&split) else {
                let open = self.open(split, false).await?;
                self.open.insert(split, open);
                continue;
            };
            let file = Arc::clone(&open.file);
            let next = open.next(self.reading, self.files[split].position).await?;
            if let Some(opened) = open.version.take() {
                self.files[split].listed = Some((opened, true));
            }
            if let Some((decoded, next_offset)) = next {
                return self.rows(split, &file, decoded, next_offset);
            }
            debug!(table = %self.table, file = %file.location, records = self.files[split].position, "file read");
            self.decoder = self.open.remove(&split).and_then(|open| open.decoder).or(self.decoder.take());
            self.files[split].finished = true;
            return Ok(SourceEvent::SplitFinished { split });
        }
    }

    /// The files of a changelog must be read in their order, whatever their event times are.
    fn can_pause(&self) -> bool {
        !self.connector.kind.is_read_in_order(&self.connector)
    }

    fn prefer(&mut self, split: Option<usize>) {
        self.preferred = split;
    }

    fn sample(&mut self, split: usize) {
        if self.can_pause() && !self.files[split].finished {
            self.unsampled.push_back(split);
        }
    }

    fn has_finite_splits(&self) -> bool {
        true
    }

    fn awaits_splits(&self) -> bool {
        self.is_monitored
    }

    fn add_splits(&mut self, splits: Vec<SplitPosition>) -> Result<()> {
        for split in &splits {
            let file = SplitFile::new(split)?;
            self.news.push_back(file.news(self.files.len()));
            self.files.push(file);
        }
        Ok(())
    }

    fn files(&mut self) -> Option<&mut dyn FileSource> {
        Some(self)
    }
}

impl FileSource for FilesystemSource {
    fn lister(&self) -> Box<dyn FileLister> {
        Box::new(self.lister.clone())
    }

    fn assign_file(&mut self, split: usize, file: Option<(ListedFile, u64)>) {
        self.first_unfinished = self.first_unfinished.min(split);
        match (self.files.get_mut(split), file.map(|(file, position)| SplitFile::listed(file, position))) {
            (Some(earlier), Some(file)) => *earlier = file,
            (Some(earlier), None) => earlier.finished = true,
            (None, file) => self.files.extend(file),
        }
    }

    fn opened_version(&self, split: usize) -> Option<FileVersion> {
        self.files.get(split)?.listed.and_then(|(version, is_opened)| is_opened.then_some(version))
    }
}

/// Skips a file that was deleted before any of it was read.
fn pass_over(table: &str, root: &Location, path: &Location, missing: Error) -> Result<()> {
    if let (Location::Local(root), Location::Local(path)) = (root, path) {
        confirm_deletion(root, path, missing)?;
    }
    warn!(table, file = %path, "skipping a file that was deleted before it was read");
    Ok(())
}

fn missing_file_hint(can_skip_rest: bool) -> String {
    let hint = "It existed when the job found it. Every TaskManager must see it under the same path.";
    let option = kind::ALLOW_CHANGED_FILES;
    let remedy =
        can_skip_rest.then(|| format!(" To skip the rest of a deleted file, resume with '{option}' = 'true'."));
    hint.to_owned() + remedy.as_deref().unwrap_or_default()
}

/// Checks that a missing local file was deleted.
///
/// # Errors
/// `missing` if the deletion cannot be confirmed. `UNAVAILABLE` if the whole directory is empty, because it may be
/// unmounted and its files must not be marked as read.
fn confirm_deletion(root: &Path, path: &Path, missing: Error) -> Result<()> {
    let is_gone = path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound);
    let Some(mut others) = std::fs::read_dir(root).ok().filter(|_| is_gone) else { return Err(missing) };
    if others.next().is_none() {
        return Err(Error::unavailable(format!(
            "{} is empty, but the job still has files to read from it",
            root.display()
        ))
        .with_detail(missing.message)
        .with_hint(
            "Mount it on every TaskManager. If it is meant to be empty, the job resumes once it contains a \
                 file again.",
        ));
    }
    Ok(())
}

/// Reads a Parquet file until it ends or `take` returns `false`.
fn read_parquet(
    file: &FileReader,
    connector: &ConnectorSpec,
    columns: SchemaRef,
    filter: &RowGroupFilter,
    skip: u64,
    batch_size: &BatchSize,
    take: impl Fn(Decoded, usize) -> bool,
) -> Result<()> {
    let path = file.location();
    let mut position = skip;
    let in_file = |error| in_file(path, error);
    let rounding = if connector.boolean(PARQUET_STRICT, false)? { Rounding::Rejected } else { Rounding::Allowed };
    let reader = parquet::read::Reader::open_filtered(file, columns, filter, rounding, skip, batch_size.rows_max());
    let mut reader = reader.map_err(in_file)?;
    let mut warnings = Vec::new();
    if !reader.missing_columns().is_empty() {
        let location = format!("{path} lacks {}", reader.missing_columns().join(", "));
        warnings.push(DecodeWarning {
            message: "a Parquet file lacks columns of the table, which are read as NULL",
            location,
        });
    }
    while let Some(decoded) = reader.next().map_err(in_file)? {
        if reader.has_shifted_dates(&decoded) {
            warnings.push(DecodeWarning {
                message: "a Parquet file in Spark's legacy calendar has dates before 1582-10-15, which are read several days off",
                location: path.to_string(),
            });
        }
        // The reader's batch size is fixed when the file is opened.
        let mut start = 0;
        while start < decoded.num_rows() {
            let count = batch_size.rows().min(decoded.num_rows() - start);
            let rows = decoded.slice(start, count);
            start += count;
            // The position also advances over skipped row groups.
            let passed = reader.position_before(decoded.num_rows() - start) - position;
            position += passed;
            let warnings = std::mem::take(&mut warnings);
            if !take(
                Decoded {
                    rows,
                    ops: None,
                    records: None,
                    skipped: 0,
                    misfits: 0,
                    warnings,
                    bad_records: BadRecords::default(),
                },
                passed as usize,
            ) {
                return Ok(());
            }
        }
    }
    Ok(())
}
