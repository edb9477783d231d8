//! `weir stream append --producer NAME`: appends each line of a file exactly once, no matter how often the command is
//! killed and rerun. With `--follow`, it also appends lines that are written later, including across file rotations.

use std::time::Duration;

use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::Instant;
use weir_service::report;
use weir_service::shutdown::Shutdown;
use weir_store_client::{ResumableProducer, StoreClient};
use weir_types::backoff::Backoff;
use weir_types::ids::ProducerId;
use weir_types::spelling::plural;
use weir_types::stream::StreamName;
use weir_types::{Code, Error, Result};

use super::append::{LineCheck, Record, create_stream};
use super::lines::{Lines, Next, Position};
use crate::args::{AppendArgs, Global};
use crate::connect;
use crate::output::{self, Progress, count};

/// The number of pending lines or bytes that triggers a commit. These also roughly bound memory use.
const COMMIT_LINES: usize = 10_000;
const COMMIT_BYTES: usize = 16 << 20;
/// The maximum time that a commit waits for more lines.
const COMMIT_AFTER: Duration = Duration::from_millis(200);
/// The time allowed for committing pending lines at shutdown. A transaction left open would block readers.
const END_WITHIN: Duration = Duration::from_secs(3);

/// Appends the lines that the stream does not have yet, and prints their count.
pub(super) async fn append(global: &Global, args: &AppendArgs, name: &str) -> Result<()> {
    let (stream, name): (StreamName, ProducerId) = (args.stream.parse()?, ProducerId::new(name)?);
    let end = Shutdown::new();
    if args.follow {
        let store = StoreClient::connect(&connect::store_address(global)?)?;
        return tokio::select! {
            ended = follow(Target { args, store, stream, name, end: end.clone() }) => ended,
            ended = end_on_signal(&end) => ended,
        };
    }
    let target = Target { args, store: connect::store(global).await?, stream, name, end };
    // Open the input first, so that no stream is created if the file is missing.
    let lines = Lines::open(args)?;
    let producer = target.open().await?;
    let skipped = lines.skipped;
    let mut feed = target.feed(lines, producer.position())?;
    feed.check.malformed += skipped;
    let before = feed.committed.lines;
    feed.append(&target, producer).await?;
    let stream = &target.stream;
    let appended = feed.appended;
    let malformed = feed.check.malformed;
    if global.json {
        let appended = json!({"stream": stream, "records": appended, "before": before, "malformed": malformed});
        return output::print_json(&appended);
    }
    output::print(&format!(
        "{} appended to {stream}, after {} appended earlier{}\n",
        plural(count(appended), "record"),
        count(before),
        feed.check.summary()
    ))
}

/// Follows a file and appends its lines, retrying indefinitely while the store is unavailable or its disk is full.
async fn follow(mut target: Target<'_>) -> Result<()> {
    // Open the input first, so that a missing file fails early and rotations are detected from now on.
    let mut lines = Lines::open(target.args)?;
    // Bind to this store's identity, because another store at the same address would not have its data.
    let own = patiently(|| target.store.identity()).await?;
    target.store = target.store.only(own.as_ref())?;
    let mut backoff = Backoff::default();
    loop {
        let mut producer = patiently(|| target.open()).await?;
        let mut feed = target.feed(lines, producer.position())?;
        loop {
            let before = feed.committed;
            let Err(error) = feed.append(&target, producer).await else { return Ok(()) };
            if feed.committed != before {
                backoff = Backoff::default();
            }
            producer = target.reopen(error, &mut backoff).await?;
            if !feed.goes_on_at(producer.position().into()) {
                break;
            }
        }
        // Another process has appended under this producer name. Reread the file to find the missing lines.
        lines = Lines::open(target.args)?;
    }
}

/// Requests shutdown on SIGTERM or SIGINT, and returns when the grace period has expired. The store itself aborts
/// anything that could not be committed in time, for example because the store was unreachable.
async fn end_on_signal(end: &Shutdown) -> Result<()> {
    let refused = |error: std::io::Error| Error::io("could not install the signal handlers", &error);
    let mut terminate = signal(SignalKind::terminate()).map_err(refused)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(refused)?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    end.request();
    tokio::time::sleep(END_WITHIN).await;
    Ok(())
}

async fn patiently<T, F: Future<Output = Result<T>>>(mut attempt: impl FnMut() -> F) -> Result<T> {
    let mut backoff = Backoff::default();
    loop {
        match attempt().await {
            Err(error) => wait_after(error, &mut backoff).await?,
            done => return done,
        }
    }
}

/// Waits for the backoff delay if `error` is transient, and returns the error otherwise.
async fn wait_after(error: Error, backoff: &mut Backoff) -> Result<()> {
    if !error.code.is_retryable() && error.code != Code::ResourceExhausted {
        return Err(error);
    }
    let pause = weir_net::outbound::jittered(backoff.failed());
    if backoff.should_log() {
        report::say(&format!("{error}; trying again\n"));
    }
    tokio::time::sleep(pause).await;
    Ok(())
}

/// The destination stream and the producer name.
struct Target<'a> {
    args: &'a AppendArgs,
    store: StoreClient,
    stream: StreamName,
    name: ProducerId,
    /// The shutdown signal, which stops reading and commits the lines already read.
    end: Shutdown,
}

impl Target<'_> {
    /// Opens the producer, taking over from the previous producer with the same name.
    async fn open(&self) -> Result<ResumableProducer> {
        if let Some(partitions) = self.args.create {
            create_stream(&self.store, &self.stream, partitions).await?;
        }
        ResumableProducer::open(&self.store, &self.stream, self.name.clone()).await
    }

    /// Reopens the producer with [`Target::open`] after `error`, if the error is recoverable.
    async fn reopen(&self, error: Error, backoff: &mut Backoff) -> Result<ResumableProducer> {
        if error.code == Code::NotFound && self.args.create.is_some() {
            // The store was replaced, and the stream was lost with it.
            report::say(&format!("{error}; creating it again\n"));
        } else {
            wait_after(error, backoff).await?;
        }
        patiently(|| self.open()).await
    }

    /// Creates a feed of the lines after the committed `position`.
    fn feed(&self, mut lines: Lines, position: u64) -> Result<Feed<'_>> {
        let appended = Position::from(position);
        let begin = lines.resume(appended)?;
        if begin != appended {
            let name = &self.name;
            let stream = &self.stream;
            let lines = appended.lines;
            let what = format!(
                "{name} has already appended {} to {stream}, but the input now has different or \
                     fewer lines",
                plural(lines, "line")
            );
            if !self.args.follow {
                return Err(Error::new(Code::FailedPrecondition, what)
                    .with_hint("A producer's input may only grow; use a different --producer for a different file."));
            }
            report::say(&format!("{what}; continuing at line {}\n", begin.lines + 1));
        }
        let mut feed = Feed::new(self.args, lines.read_ahead()?, appended);
        feed.after = (begin != appended).then_some(Ok(begin));
        Ok(feed)
    }
}

/// The lines in flight from a file to a stream.
struct Feed<'a> {
    lines: mpsc::Receiver<Result<Next>>,
    check: LineCheck<'a>,
    /// The committed position in the file.
    committed: Position,
    /// The lines read after `committed`. They are kept until they are committed, because their file may be gone before
    /// a retry.
    pending: Vec<Pending>,
    pending_bytes: usize,
    /// A new file position to commit, or an error to return, after the pending lines are committed and before reading
    /// continues.
    after: Option<Result<Position>>,
    /// The number of committed records across all files.
    appended: u64,
}

struct Pending {
    /// `None` if the line is skipped.
    record: Option<Record>,
    /// The position after the line.
    end: Position,
}

impl<'a> Feed<'a> {
    fn new(args: &'a AppendArgs, lines: mpsc::Receiver<Result<Next>>, committed: Position) -> Self {
        let check = LineCheck::new(args);
        Self { lines, check, committed, pending: Vec::new(), pending_bytes: 0, after: None, appended: 0 }
    }

    /// Appends lines until the input ends. After an error, it can be called again with a new producer.
    async fn append(&mut self, target: &Target<'_>, mut producer: ResumableProducer) -> Result<()> {
        let mut sent = 0;
        let mut commit_at = Instant::now();
        let mut progress = Progress::new();
        loop {
            while let Some(Pending { record, end }) = self.pending.get_mut(sent) {
                let Some(Record { key, line }) = record else {
                    sent += 1;
                    continue;
                };
                match producer.send(key.as_deref().map(str::as_bytes), line, None).await {
                    Ok(()) => sent += 1,
                    // The line is too long for any producer. It is the last line read, and the lines before it are
                    // still committed.
                    Err(error) if error.code == Code::InvalidArgument => {
                        let what = format!("line {} cannot be appended", end.lines);
                        match self.check.leave_out(Error::invalid(what).with_detail(error.to_string())) {
                            Ok(left_out) => *record = left_out,
                            Err(error) => {
                                self.pending.truncate(sent);
                                self.after = Some(Err(error));
                            }
                        }
                    }
                    Err(error) => return Err(error),
                }
            }
            match self.next(&target.end, commit_at).await {
                Some(Ok(Next::Line(line, end))) => match self.check.record(line, end.lines) {
                    Ok(record) => {
                        if self.pending.is_empty() {
                            commit_at = Instant::now() + COMMIT_AFTER;
                        }
                        self.pending_bytes += record.as_ref().map_or(0, |record| record.line.len());
                        self.pending.push(Pending { record, end });
                    }
                    Err(malformed) => self.after = Some(Err(malformed)),
                },
                Some(Ok(Next::Anew)) => self.after = Some(Ok(Position::default())),
                Some(Err(error)) => self.after = Some(Err(error)),
                // Always commit pending lines, even before an error or shutdown, because an undecided transaction
                // blocks readers.
                None if !self.pending.is_empty() => {
                    self.commit(&mut producer, self.read()).await?;
                    sent = 0;
                    progress.show(&format!("{} appended to {}", plural(count(self.appended), "record"), target.stream));
                }
                None => match self.after.clone() {
                    // Commit the new position, so that it matches the file that a later run will find.
                    Some(Ok(position)) => self.commit(&mut producer, position).await?,
                    Some(Err(error)) => return Err(error),
                    None => return Ok(()),
                },
            }
        }
    }

    /// Returns the next item, or `None` if a commit is due or the input has ended.
    async fn next(&mut self, end: &Shutdown, commit_at: Instant) -> Option<Result<Next>> {
        if self.after.is_some() || self.pending.len() >= COMMIT_LINES || self.pending_bytes >= COMMIT_BYTES {
            return None;
        }
        tokio::select! {
            biased;
            next = self.lines.recv() => next,
            () = tokio::time::sleep_until(commit_at), if !self.pending.is_empty() => None,
            () = end.requested() => {
                self.lines.close();
                self.lines.recv().await
            }
        }
    }

    /// Returns the position after the last line read.
    fn read(&self) -> Position {
        self.pending.last().map_or(self.committed, |last| last.end)
    }

    async fn commit(&mut self, producer: &mut ResumableProducer, position: Position) -> Result<()> {
        producer.commit(position.into()).await?;
        self.goes_on_at(position);
        Ok(())
    }

    /// Reconciles the feed with the store's committed `position`, and returns whether the feed can resume from it.
    ///
    /// It can if `position` is unchanged, or is the target of the last commit, even an unacknowledged one. It also can
    /// if the store has no position: such a store has replaced a lost one, and receives the lines that were not
    /// committed there.
    fn goes_on_at(&mut self, position: Position) -> bool {
        if self.pending.is_empty() && self.after == Some(Ok(position)) {
            (self.committed, self.after) = (position, None);
        } else if position == self.read() {
            self.appended += self.pending.iter().filter(|pending| pending.record.is_some()).count() as u64;
            self.committed = position;
            self.pending.clear();
            self.pending_bytes = 0;
        }
        position == self.committed || position == Position::default()
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use weir_stream_store::{MAX_BLOCK_BYTES, StoreConfig, server};

    use super::*;
    use crate::commands::stream::read_to_end;

    fn feed(args: &AppendArgs, next: impl IntoIterator<Item = Next>, committed: u64) -> Feed<'_> {
        let (sender, lines) = mpsc::channel(8);
        next.into_iter().for_each(|next| sender.try_send(Ok(next)).unwrap());
        Feed::new(args, lines, committed.into())
    }

    fn line(text: &str, end: u64) -> Next {
        Next::Line(text.into(), end.into())
    }

    fn args() -> AppendArgs {
        AppendArgs {
            stream: "test/log".to_owned(),
            file: None,
            key: None,
            create: Some(1),
            raw: true,
            skip_malformed: false,
            producer: None,
            follow: true,
            options: Vec::new(),
        }
    }

    /// A stream in a store that is served until the test ends.
    async fn target<'a>(args: &'a AppendArgs, directory: &tempfile::TempDir) -> Target<'a> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let store = StoreClient::connect(&listener.local_addr().unwrap().to_string()).unwrap();
        tokio::spawn(server::run(listener, StoreConfig::at(directory.path()), std::future::pending()));
        Target {
            args,
            store,
            stream: args.stream.parse().unwrap(),
            name: ProducerId::new("p").unwrap(),
            end: Shutdown::new(),
        }
    }

    #[tokio::test]
    async fn lines_that_a_store_has_lost_are_appended_again_though_their_file_was_rotated() {
        let args = args();
        let directory = tempfile::tempdir().unwrap();
        let target = target(&args, &directory).await;
        let mut feed = feed(&args, [line("one", 1), line("two", 2), Next::Anew, line("new", 1)], 0);

        let replaced = target.open().await.unwrap();
        let producer = target.open().await.unwrap();
        assert_eq!(feed.append(&target, replaced).await.unwrap_err().code, Code::Fenced);
        assert!(feed.goes_on_at(producer.position().into()));
        feed.append(&target, producer).await.unwrap();
        assert_eq!(read_to_end(&target.store, &target.stream).await.unwrap(), ["one", "two", "new"]);
        assert_eq!((feed.appended, target.open().await.unwrap().position()), (3, 1));
    }

    #[tokio::test]
    async fn lines_that_a_lost_store_did_not_have_go_to_the_one_that_replaces_it() {
        let args = args();
        let directory = tempfile::tempdir().unwrap();
        let target = target(&args, &directory).await;
        let mut feed = feed(&args, [line("two", 2), Next::Anew, line("new", 1)], 1);

        let producer = target.open().await.unwrap();
        // Simulate the loss of the store by deleting the stream.
        target.store.delete_stream(&target.stream, true).await.unwrap();
        let lost = feed.append(&target, producer).await.unwrap_err();
        let producer = target.reopen(lost, &mut Backoff::default()).await.unwrap();
        assert!(feed.goes_on_at(producer.position().into()));
        feed.append(&target, producer).await.unwrap();
        assert_eq!(read_to_end(&target.store, &target.stream).await.unwrap(), ["two", "new"]);
    }

    #[tokio::test]
    async fn lines_that_were_read_are_committed_when_the_command_is_told_to_end() {
        let args = args();
        let directory = tempfile::tempdir().unwrap();
        let target = target(&args, &directory).await;
        let (sender, lines) = mpsc::channel(8);
        for next in [line("one", 1), line("two", 2)] {
            sender.try_send(Ok(next)).unwrap();
        }
        target.end.request();
        // More could come: the sender is still there.
        Feed::new(&args, lines, Position::default()).append(&target, target.open().await.unwrap()).await.unwrap();
        assert_eq!(read_to_end(&target.store, &target.stream).await.unwrap(), ["one", "two"]);
        assert!(sender.is_closed());
    }

    #[tokio::test]
    async fn lines_before_one_that_is_too_long_are_shown() {
        let args = args();
        let directory = tempfile::tempdir().unwrap();
        let target = target(&args, &directory).await;
        // The line does not fit in a block together with the block header.
        let long = "2".repeat(MAX_BLOCK_BYTES - 1);
        let lines = || [line("one", 1), line(&long, 2), line("three", 3)];
        let refused = feed(&args, lines(), 0).append(&target, target.open().await.unwrap()).await.unwrap_err();
        assert_eq!((refused.code, &*refused.message), (Code::InvalidArgument, "line 2 cannot be appended"));
        assert_eq!(read_to_end(&target.store, &target.stream).await.unwrap(), ["one"]);
        assert_eq!(target.open().await.unwrap().position(), 1);

        let args = AppendArgs { skip_malformed: true, ..self::args() };
        let mut feed = feed(&args, lines().into_iter().skip(1), 1);
        feed.append(&target, target.open().await.unwrap()).await.unwrap();
        assert_eq!(read_to_end(&target.store, &target.stream).await.unwrap(), ["one", "three"]);
        assert_eq!((feed.appended, feed.check.malformed, target.open().await.unwrap().position()), (1, 1, 3));
    }

    #[test]
    fn lines_whose_commit_was_not_answered_are_known_by_the_position_and_not_sent_again() {
        let args = args();
        let pending = || {
            let mut feed = feed(&args, [], 5);
            let record = |text: &str| Some(Record { key: None, line: text.into() });
            let line = |text: &str, end: u64| Pending { record: record(text), end: end.into() };
            feed.pending = vec![line("six", 6), line("seven", 7)];
            feed
        };
        for (position, goes_on, left) in [(5, true, 2), (7, true, 0), (6, false, 2), (0, true, 2)] {
            let mut feed = pending();
            assert_eq!((feed.goes_on_at(position.into()), feed.pending.len()), (goes_on, left), "at {position}");
        }
        // Another file comes next, and may have been begun.
        for position in [5, 0] {
            let mut feed = feed(&args, [], 5);
            feed.after = Some(Ok(Position::default()));
            assert!(feed.goes_on_at(position.into()));
            assert_eq!((feed.committed, feed.after.is_none()), (position.into(), position == 0));
        }
    }
}
