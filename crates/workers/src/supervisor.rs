//! Supervises a worker on a thread of its own: sends its requests, matches its responses, logs its output, and enforces
//! its limits. A busy subtask therefore cannot delay the limits, and a slow worker cannot block a subtask.
//!
//! Invariant: a worker's first failure is final, and is the result of all of its unanswered requests.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arrow::array::ArrayRef;
use arrow::buffer::Buffer;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;
use weir_functions::user::{Reply, ViewReader};
use weir_types::error::Facts;
use weir_types::function::FunctionDefinition;
use weir_types::{Code, Error, Result};

use crate::config::WorkerConfig;
use crate::host::Launcher;
use crate::process::{memory_bytes, process_tree};
use crate::protocol::{Request, Response, ResponseHeader, entries_frame, malformed, of_function};

/// The maximum number of queued requests. Operators keep far fewer in flight.
const REQUESTS_MAX: usize = 1 << 16;
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The number of checks for which a list of the worker's child processes is reused.
const CHECKS_PER_LISTING: usize = 10;
/// How long a worker may take to close its functions.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the pipes are still read after a worker has exited. Its children may keep them open.
const DRAIN_TIME: Duration = Duration::from_millis(100);
const LINE_BYTES_MAX: u64 = 2000;
/// The number of output lines that explain a failed start.
const RECENT_LINES: usize = 20;
/// The limits on the text of an error, which a job's failure history stores.
const MESSAGE_CHARACTERS_MAX: usize = 500;
const DETAIL_CHARACTERS_MAX: usize = 8000;

/// The connection to a worker. Dropping it closes the worker's functions and ends its process.
#[derive(Debug)]
pub(crate) struct WorkerHandle {
    requests: mpsc::Sender<(Vec<u8>, PendingRequest)>,
    failure: Arc<OnceLock<Error>>,
    _in_use: oneshot::Sender<()>,
}

#[derive(Debug)]
struct PendingRequest {
    function: String,
    /// Whether the request loads a function instead of calling it.
    is_start: bool,
    /// The entries that the worker may read while it processes the request.
    views: Option<Arc<dyn ViewReader>>,
    reply: oneshot::Sender<Result<Response>>,
}

impl WorkerHandle {
    /// Starts a worker for `function` in the background.
    pub(crate) fn start(launcher: Launcher, function: FunctionDefinition) -> Result<Self> {
        let (requests, mut queue) = mpsc::channel(REQUESTS_MAX);
        let (in_use, released) = oneshot::channel();
        let failure = Arc::new(OnceLock::new());
        let supervisor = Supervisor {
            launcher,
            function,
            failure: failure.clone(),
            unanswered: RefCell::default(),
            progress_at: Cell::new(Instant::now()),
            recent_output: RefCell::default(),
        };
        let span = tracing::Span::current();
        let supervise = move || {
            let _entered = span.enter();
            let ended = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime.block_on(supervisor.run(&mut queue, released)),
                Err(error) => Err(Error::io("could not supervise its worker", &error)),
            };
            if let Err(error) = ended {
                supervisor.fail(error);
            }
        };
        let thread = std::thread::Builder::new().name("function-worker".to_owned()).spawn(supervise);
        thread.map_err(|error| Error::io("could not start a thread for a function's worker", &error))?;
        Ok(Self { requests, failure, _in_use: in_use })
    }

    /// Queues a request, which proceeds whether or not its reply is polled.
    pub(crate) fn send(&self, function: &str, request: &Request<'_>, columns: &[ArrayRef]) -> Result<Reply<Response>> {
        let reply = self.send_rejectable(function, request, columns, None)?;
        Ok(Box::pin(async move { reply.await? }))
    }

    /// Like [`WorkerHandle::send`]. The inner error of the reply means that the worker has rejected only this request.
    pub(crate) fn send_rejectable(
        &self,
        function: &str,
        request: &Request<'_>,
        columns: &[ArrayRef],
        views: Option<Arc<dyn ViewReader>>,
    ) -> Result<Reply<Result<Response>>> {
        let frame = request.encode(columns).map_err(|error| of_function(function, error))?;
        let (reply, response) = oneshot::channel();
        let is_start = matches!(request, Request::Describe { .. } | Request::Resolve { .. } | Request::Open { .. });
        let request = PendingRequest { function: function.to_owned(), is_start, views, reply };
        if let Err(TrySendError::Full(_)) = self.requests.try_send((frame, request)) {
            return Err(Error::internal(format!("function {function} has too many requests in flight")));
        }
        let failure = self.failure.clone();
        Ok(Box::pin(async move {
            response.await.map_err(|_| {
                failure.get().cloned().unwrap_or_else(|| Error::internal("the supervisor of a worker has ended"))
            })
        }))
    }
}

struct Supervisor {
    launcher: Launcher,
    /// The first function of the worker.
    function: FunctionDefinition,
    failure: Arc<OnceLock<Error>>,
    unanswered: RefCell<VecDeque<PendingRequest>>,
    /// When the worker last sent a frame or stopped being idle.
    progress_at: Cell<Instant>,
    recent_output: RefCell<VecDeque<String>>,
}

impl Supervisor {
    /// Runs the worker until it exits or is killed. Returns an error only if it cannot be started.
    async fn run(
        &self,
        queue: &mut mpsc::Receiver<(Vec<u8>, PendingRequest)>,
        released: oneshot::Receiver<()>,
    ) -> Result<()> {
        let mut process = self.launcher.launch(&self.function)?;
        // The name of the workspace is secret, and would only lengthen stack traces.
        let directory = format!("{}/", process.workspace.path().display());
        let child = &mut process.child;
        let (Some(pid), Some(requests), Some(responses), Some(output)) =
            (child.id(), child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            return Err(Error::internal("its worker has no pipes"));
        };
        tracing::debug!(function = self.function.name, pid, "started a worker");
        let overdue = async {
            let _dropped = released.await;
            sleep(CLOSE_TIMEOUT).await;
            tracing::warn!(function = self.function.name, pid, "killing a worker that did not close in time");
            Error::new(Code::Cancelled, "its worker was closed")
        };
        // A worker waits for the entries that it has asked for, so there is at most one answer.
        let (answers, queued_answers) = mpsc::channel(1);
        let error = tokio::select! {
            error = self.read_responses(responses, answers, &directory) => error,
            never = self.write_requests(queue, queued_answers, requests) => match never {},
            never = self.log_output(output, pid, &directory) => match never {},
            error = self.wait_for_exit(child) => error,
            error = self.enforce_limits(pid) => error,
            error = overdue => error,
        };
        self.fail(error);
        if let Err(error) = child.kill().await {
            tracing::warn!(pid, %error, "could not kill a worker");
        }
        Ok(())
    }

    /// Records a failure for the function that is running, and fails the unanswered requests.
    fn fail(&self, error: Error) {
        let unanswered = self.unanswered.take();
        let function = unanswered.front().map_or(&self.function.name, |request| &request.function);
        self.failure.get_or_init(|| of_function(function, error));
    }

    /// Writes requests until the handle is dropped. The end of the pipe then tells the worker to close.
    async fn write_requests(
        &self,
        queue: &mut mpsc::Receiver<(Vec<u8>, PendingRequest)>,
        mut answers: mpsc::Receiver<Vec<u8>>,
        mut pipe: ChildStdin,
    ) -> Infallible {
        loop {
            let frame = tokio::select! {
                biased;
                Some(answer) = answers.recv() => answer,
                queued = queue.recv() => {
                    let Some((frame, request)) = queued else { break };
                    if queue.is_closed() && request.reply.is_closed() {
                        break;
                    }
                    if self.unanswered.borrow().is_empty() {
                        self.progress_at.set(Instant::now());
                    }
                    self.unanswered.borrow_mut().push_back(request);
                    frame
                }
            };
            // The worker's last response or its exit status explains a broken pipe.
            if pipe.write_all(&frame).await.is_err() {
                break;
            }
        }
        drop(pipe);
        pending().await
    }

    /// Delivers responses, and returns only if the worker violates the protocol.
    async fn read_responses(&self, pipe: ChildStdout, answers: mpsc::Sender<Vec<u8>>, directory: &str) -> Error {
        let mut pipe = BufReader::new(pipe);
        loop {
            let response = match Response::read(&mut pipe).await {
                Ok(Some(response)) => response,
                Ok(None) => return pending().await,
                Err(error) => return error,
            };
            // Reading is no progress, because a function can read in an endless loop.
            if !matches!(response.header, ResponseHeader::ReadView { .. }) {
                self.progress_at.set(Instant::now());
            }
            let reported = |message: &str, detail: Option<&str>| Error {
                detail: detail.map(|detail| shortened(&detail.replace(directory, ""))),
                ..Error::invalid(format!("{message:.MESSAGE_CHARACTERS_MAX$}"))
            };
            let outcome = match &response.header {
                ResponseHeader::Progress => continue,
                ResponseHeader::ReadView { group, view } => {
                    match self.read_view(*group, *view, response.body.clone()).map(|frame| answers.try_send(frame)) {
                        Ok(Ok(()) | Err(TrySendError::Closed(_))) => continue,
                        Ok(Err(TrySendError::Full(_))) => {
                            return malformed("it did not wait for the entries of a view");
                        }
                        Err(error) => return error,
                    }
                }
                ResponseHeader::Error { message, detail, is_exception } => {
                    let error = reported(message, detail.as_deref());
                    let restarts = *is_exception && self.launcher.restarts_after_exceptions;
                    self.fail(if restarts { error.with_facts(Facts::RestartableException) } else { error });
                    return pending().await;
                }
                ResponseHeader::Rejected { message, detail } => Err(reported(message, detail.as_deref())),
                ResponseHeader::Done | ResponseHeader::Parameters { .. } | ResponseHeader::Signature { .. } => {
                    Ok(response)
                }
            };
            let Some(request) = self.unanswered.borrow_mut().pop_front() else {
                return malformed("there was no request");
            };
            let _abandoned = request.reply.send(outcome.map_err(|error| of_function(&request.function, error)));
        }
    }

    /// Returns the frame with entries for the request that the worker is processing.
    fn read_view(&self, group: u32, view: u32, body: Buffer) -> Result<Vec<u8>> {
        let unanswered = self.unanswered.borrow();
        let views = unanswered.front().and_then(|request| request.views.as_deref());
        entries_frame(views.ok_or_else(|| malformed("the request has no views"))?, group, view, body)
    }

    async fn log_output(&self, pipe: ChildStderr, pid: u32, directory: &str) -> Infallible {
        let mut pipe = BufReader::new(pipe);
        let mut bytes = Vec::new();
        while let Ok(1..) = (&mut pipe).take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes).await {
            let line = String::from_utf8_lossy(&bytes).trim_end().replace(directory, "");
            bytes.clear();
            tracing::info!(function = self.function.name, pid, line, "output of a worker");
            self.remember(line);
            // A flood of output must not delay the other duties.
            tokio::task::yield_now().await;
        }
        pending().await
    }

    fn remember(&self, line: String) {
        let mut recent = self.recent_output.borrow_mut();
        if recent.len() == RECENT_LINES {
            recent.pop_front();
        }
        recent.push_back(line);
    }

    async fn wait_for_exit(&self, child: &mut Child) -> Error {
        let status = child.wait().await.map_or_else(|error| error.to_string(), |status| status.to_string());
        // Short sleeps give the readers their turns even if the thread is descheduled for the whole time.
        for _ in 0..RECENT_LINES {
            sleep(DRAIN_TIME / RECENT_LINES as u32).await;
        }
        let output = Vec::from(self.recent_output.take()).join("\n");
        let error = Error::new(Code::Io, format!("its worker ended with {status}"));
        // Viewers see the detail of this error, so it has the output only if the worker has processed no rows.
        if !output.is_empty() && self.unanswered.borrow().front().is_some_and(|request| request.is_start) {
            error.with_detail(shortened(&output))
        } else {
            error.with_hint("The server's log has the worker's output.")
        }
    }

    async fn enforce_limits(&self, pid: u32) -> Error {
        loop {
            let processes = process_tree(pid);
            for _ in 0..CHECKS_PER_LISTING {
                sleep(CHECK_INTERVAL).await;
                if let Err(error) = self.check_limits(&processes) {
                    return error;
                }
            }
        }
    }

    fn check_limits(&self, processes: &[u32]) -> Result<()> {
        let WorkerConfig { memory_limit, start_timeout, call_timeout, .. } = &self.launcher.host.config;
        if processes.iter().copied().map(memory_bytes).sum::<u64>() > memory_limit.0 {
            return Err(Error::new(
                Code::ResourceExhausted,
                format!("its worker used more than {memory_limit} of memory"),
            )
            .with_hint("Look for a memory leak in the function, or raise functions.memory_limit."));
        }
        let (action, timeout, key) = match self.unanswered.borrow().front() {
            Some(request) if request.is_start => ("loading it", start_timeout, "start_timeout"),
            Some(_) => ("a call", call_timeout, "call_timeout"),
            None => return Ok(()),
        };
        if self.progress_at.get().elapsed() > timeout.0 {
            return Err(Error::new(Code::Timeout, format!("{action} took longer than {timeout}"))
                .with_hint(format!("Look for an endless loop in the function, or raise functions.{key}.")));
        }
        Ok(())
    }
}

/// Omits the middle of a long stack trace. Java names the exception at the beginning, and Python at the end.
fn shortened(text: &str) -> String {
    let characters: Vec<char> = text.trim_end().chars().collect();
    if characters.len() <= DETAIL_CHARACTERS_MAX {
        return String::from_iter(characters);
    }
    let half = DETAIL_CHARACTERS_MAX / 2;
    format!(
        "{}\n…\n{}",
        String::from_iter(&characters[..half]),
        String::from_iter(&characters[characters.len() - half..])
    )
}
