//! The filesystem source, which reads files one at a time. A split is a file or a byte range of one. Its position is a
//! record count, or a byte offset in an Avro container.
//!
//! A dedicated thread per file reads, decompresses and splits the input, at most [`CHUNKS_AHEAD`] chunks ahead. That
//! thread also decodes text formats and Parquet. The compute thread decodes the other formats, which may have to wait
//! for a schema.
//!
//! To resume from a record count, the source rereads the split from the start and skips the earlier records.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use arrow_schema::SchemaRef;
use async_trait::async_trait;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tracing::{info, warn};
use weir_connector_control::filesystem::listing::TableFiles;
use weir_connector_control::filesystem::version;
use weir_connector_kinds::filesystem as kind;
use weir_connector_kinds::formats::JSON_MULTI_LINE;
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::source::{REPLAY_OPTION, Source, SourceContext, SourceEvent};
use weir_dataflow::warnings::SourceWarnings;
use weir_storage::{FileReader, Location};
use weir_types::graph::ConnectorSpec;
use weir_types::snapshot::SplitPosition;
use weir_types::split_state::SplitState;
use weir_types::{Code, Error, Result};

use super::lines::Chunk;
use super::metadata::{LocatedFile, Metadata};
use super::texts::Texts;
use super::{Reading, binary, folders, in_file};
use crate::format::layout::Layout;
use crate::format::parquet::pruning::RowGroupFilter;
use crate::format::rows::{DecodeWarning, Decoded, Decoder};
use crate::format::{self, parquet};
use crate::thread;

/// The maximum number of chunks queued between the reader thread and the compute thread.
const CHUNKS_AHEAD: usize = 2;

/// Reads the files of its splits.
pub(super) struct FilesystemSource {
    table: String,
    table_files: Arc<TableFiles>,
    row_group_filter: RowGroupFilter,
    reading: Reading,
    /// One decoder serves all files, because the checks of change events remember earlier rows. The thread of a text file borrows it.
    /// Parquet needs none.
    decoder: Option<Decoder>,
    connector: ConnectorSpec,
    io: Handle,
    metadata: Metadata,
    layout: Layout,
    batch_size: BatchSize,
    /// Whether new files may be discovered.
    is_monitored: bool,
    files: Vec<SplitFile>,
    /// The lookup of the next file, which may need a request.
    locating: Option<JoinHandle<Result<LocatedFile>>>,
    /// The file that is being read.
    current: Option<Open>,
    /// The events to emit before the next rows.
    news: VecDeque<SourceEvent>,
    skipped: u64,
    warnings: SourceWarnings,
}

struct SplitFile {
    relative: String,
    position: u64,
    end: Option<u64>,
    /// The bytes of a text file that is divided into several splits.
    range: Option<Range<u64>>,
    finished: bool,
    version: SplitState,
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
        })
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
}

/// A message from a file's reader thread.
enum Read {
    Records(Chunk),
    /// Decoded rows, and the number of records that they came from.
    Rows(Decoded, usize),
    /// The file has been read, and its thread returns the decoder.
    Decoder(Box<Decoder>),
}

impl FilesystemSource {
    pub(super) fn new(context: SourceContext) -> Result<Self> {
        let SourceContext { spec, splits, batch_size, io, .. } = context;
        let layout = Layout::new(&spec.scan_schema, &spec.metadata);
        let files = splits.iter().map(SplitFile::new).collect::<Result<Vec<_>>>()?;
        let reading = Reading::new(&spec.connector, layout.physical.fields().len())?;
        let decoder = match reading {
            Reading::RowGroups => None,
            _ => Some(format::file_decoder(&spec.connector, Arc::clone(&layout.physical), &io)?),
        };
        Ok(Self {
            table_files: Arc::new(TableFiles::of(&spec.connector)?),
            row_group_filter: RowGroupFilter::of(&spec),
            metadata: Metadata::new(&spec)?,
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
            current: None,
            skipped: 0,
            warnings: SourceWarnings::default(),
        })
    }

    /// Looks up the file of the next split. If the future is dropped, the next call continues the same lookup.
    async fn locate(&mut self, split: usize) -> Result<LocatedFile> {
        let lookup = self.locating.get_or_insert_with(|| {
            let files = Arc::clone(&self.table_files);
            let relative = self.files[split].relative.clone();
            let needs_info = self.metadata.needs_info();
            self.io.spawn_blocking(move || {
                let location = files.location(&relative)?;
                let info = if needs_info { files.storage.stat(&location)? } else { None };
                Ok(LocatedFile { location, relative, info })
            })
        });
        let located = lookup.await;
        self.locating = None;
        located.unwrap_or_else(|_| Err(Error::internal("a file operation was interrupted")))
    }

    /// Starts to read a file.
    async fn open(&mut self, split: usize) -> Result<Open> {
        let located = Arc::new(self.locate(split).await?);
        let file = &self.files[split];
        let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
        if !self.metadata.is_wanted(&located) {
            // Dropping the sender makes the pruned file end immediately.
            return Ok(Open { split, file: located, chunks, chunk: None });
        }
        let path = located.location.clone();
        let range = file.range.clone();
        let filter = self.row_group_filter.clone();
        let SplitFile { position, end, .. } = *file;
        let batch_size = self.batch_size.clone();
        let reading = self.reading;
        let columns = Arc::clone(&self.layout.physical);
        let connector = self.connector.clone();
        let io = self.io.clone();
        let lent = self.decoder.take_if(|_| matches!(reading, Reading::Texts(..)));
        let is_replay = self.connector.options.contains_key(REPLAY_OPTION);
        let listed = file.version.clone();
        // A file in a monitored directory may be deleted before it is read. Tolerate that only for whole files, because
        // other splits of a divided file may have been read.
        let may_be_gone = self.is_monitored && file.position == 0 && file.end.is_none() && range.is_none();
        let table = self.table.clone();
        let files = Arc::clone(&self.table_files);
        thread::spawn("file", move || {
            let take = |chunk| sender.blocking_send(Ok(Read::Records(chunk))).is_ok();
            let take_rows = |rows, records| sender.blocking_send(Ok(Read::Rows(rows, records))).is_ok();
            let read = |file: &FileReader| {
                thread::guarded(|| match reading {
                    Reading::Texts(framing, header) => {
                        let names = columns.fields().iter().map(|field| field.name().clone()).collect();
                        // Create a new decoder if the previous one was lost with the thread of a deleted file.
                        let decoder = lent.map_or_else(|| format::file_decoder(&connector, columns, &io), Ok)?;
                        let is_multi_line = connector.boolean(JSON_MULTI_LINE, false)?;
                        let mut texts = Texts { framing, is_multi_line, header, columns: names, decoder };
                        texts.read(file, range.as_ref(), position, &batch_size, take_rows)?;
                        let _cancelled = sender.blocking_send(Ok(Read::Decoder(Box::new(texts.decoder))));
                        Ok(())
                    }
                    Reading::Blocks => binary::read_blocks(file, (position, end), &batch_size, take),
                    Reading::Delimited => binary::read_delimited(file, position, &batch_size, take),
                    Reading::RowGroups => read_parquet(file, columns, &filter, position, &batch_size, take_rows),
                })
            };
            let read = match files.storage.open(&path) {
                Ok(file) if is_replay => version::check(&file, &listed).and_then(|()| read(&file)),
                Ok(file) => read(&file),
                Err(missing) if missing.code == Code::NotFound && is_replay => {
                    Err(missing.with_hint("A rebuild needs the files that the job has read."))
                }
                Err(missing) if missing.code == Code::NotFound => {
                    let missing = missing.with_hint(
                        "It existed when the job was created. Every TaskManager must see it under the same path.",
                    );
                    if may_be_gone { pass_over(&table, &files.root, &path, missing) } else { Err(missing) }
                }
                Err(error) => Err(error),
            };
            if let Err(error) = read {
                // The receiver is gone if the subtask was cancelled.
                let _ = sender.blocking_send(Err(error));
            }
        })?;
        Ok(Open { split, file: located, chunks, chunk: None })
    }

    fn rows(&mut self, split: usize, file: &LocatedFile, read: Read) -> Result<SourceEvent> {
        let path = &file.location;
        let position = self.files[split].position;
        let (next_offset, decoded) = match read {
            Read::Decoder(_) => return Err(Error::internal("expected rows, but received a decoder")),
            Read::Rows(decoded, records) => (position + records as u64, decoded),
            Read::Records(chunk) => (chunk.next.unwrap_or(position + chunk.len() as u64), self.decode(path, &chunk)?),
        };
        decoded.count_losses(&self.table, &self.warnings);
        if decoded.skipped > 0 {
            self.skipped += decoded.skipped as u64;
            let skipped = decoded.skipped;
            let total = self.skipped;
            warn!(table = %self.table, file = %path, skipped, total, "malformed records skipped");
        }
        let Decoded { rows, ops, .. } = decoded;
        let count = rows.num_rows();
        let rows = self.layout.assemble(&rows, |key, data_type| {
            let column = self.metadata.column(key, file, count)?;
            folders::check_partition_type(key, &column, data_type).map_err(|error| in_file(path, error))?;
            Ok(column)
        })?;
        self.files[split].position = next_offset;
        Ok(SourceEvent::Rows { split, rows, ops, next_offset, event_time_max_ms: None })
    }

    fn decode(&mut self, path: &Location, chunk: &Chunk) -> Result<Decoded> {
        let Some(decoder) = &mut self.decoder else { return Err(Error::internal("Parquet has no record decoder")) };
        let place = |index: usize| match (self.reading, chunk.line(index)) {
            (Reading::Blocks, 0) => format!("the schema of {path}"),
            (Reading::Blocks, at) => format!("the block at byte {at} of {path}"),
            (_, number) => format!("record {number} of {path}"),
        };
        decoder.append(chunk.records(), place)?;
        decoder.finish()
    }
}

#[async_trait(?Send)]
impl Source for FilesystemSource {
    fn warnings(&self) -> Option<&SourceWarnings> {
        Some(&self.warnings)
    }

    async fn next(&mut self) -> Result<SourceEvent> {
        loop {
            if let Some(event) = self.news.pop_front() {
                return Ok(event);
            }
            let open = match self.current.take() {
                Some(open) => open,
                None => match self.files.iter().position(|file| !file.finished) {
                    Some(split) => self.open(split).await?,
                    None => return Ok(SourceEvent::End),
                },
            };
            let split = open.split;
            let file = Arc::clone(&open.file);
            // Kept in `self` while waiting, so that dropping this future loses nothing.
            let open = self.current.insert(open);
            if open.chunk.is_none() {
                open.chunk = open.chunks.recv().await.transpose()?;
            }
            if let (Some(Read::Records(chunk)), Some(decoder)) = (&open.chunk, &mut self.decoder) {
                decoder.prepare(&chunk.records().collect::<Vec<_>>()).await?;
            }
            match open.chunk.take() {
                Some(Read::Decoder(decoder)) => self.decoder = Some(*decoder),
                Some(chunk) => return self.rows(split, &file, chunk),
                None => {
                    info!(table = %self.table, file = %file.location, records = self.files[split].position, "file read");
                    self.current = None;
                    self.files[split].finished = true;
                    self.news.push_back(SourceEvent::SplitFinished { split });
                }
            }
        }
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
}

/// Skips a file that was deleted before any of it was read.
fn pass_over(table: &str, root: &Location, path: &Location, missing: Error) -> Result<()> {
    if let (Location::Local(root), Location::Local(path)) = (root, path) {
        confirm_deletion(root, path, missing)?;
    }
    warn!(table, file = %path, "skipping a file that was deleted before it was read");
    Ok(())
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
    columns: SchemaRef,
    filter: &RowGroupFilter,
    skip: u64,
    batch_size: &BatchSize,
    take: impl Fn(Decoded, usize) -> bool,
) -> Result<()> {
    let path = file.location();
    let mut position = skip;
    let in_file = |error| in_file(path, error);
    let mut reader =
        parquet::read::Reader::open_filtered(file, columns, filter, skip, batch_size.rows_max()).map_err(in_file)?;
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
            if !take(Decoded { rows, ops: None, records: None, skipped: 0, misfits: 0, warnings }, passed as usize) {
                return Ok(());
            }
        }
    }
    Ok(())
}
