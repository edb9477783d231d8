//! Multipart uploads, and the removal of those whose writer has died.
//!
//! The parts of an unfinished upload are billed, but no listing of objects shows them. Before its first part, an upload
//! therefore stores its id in a hidden *marker* next to its file. Deleting the marker aborts the upload, so the cleanup of
//! a directory covers its uploads. Nothing else ever refers to an unfinished upload.

use std::collections::VecDeque;

use bytes::Bytes;
use object_store::multipart::PartId;
use weir_types::location::ObjectUrl;
use weir_types::{Code, Error, Result};

use crate::objects::if_found;
use crate::requests::Requester;
use crate::threads::BackgroundRequest;

/// The suffix of an upload's marker. The rest is the name of the file, with a leading dot if it has none.
pub const UPLOAD_SUFFIX: &str = ".upload";

/// The size of every part but the last. Some stores require equal sizes.
pub(crate) const PART_BYTES: usize = 8 << 20;
const PARTS_IN_FLIGHT: usize = 2;
const MARKER_BYTES_MAX: u64 = 4096;

/// An unfinished upload. Dropping it aborts it in the background.
#[derive(Debug)]
pub(crate) struct Upload {
    requester: Requester,
    url: ObjectUrl,
    /// Empty on Azure, which has no uploads to abort and discards uncommitted blocks by itself.
    id: String,
    parts: Vec<PartId>,
    in_flight: VecDeque<BackgroundRequest<PartId>>,
    bytes: u64,
    is_complete: bool,
}

impl Upload {
    pub(crate) fn start(requester: &Requester, url: &ObjectUrl) -> Result<Self> {
        let id = requester
            .send("multipart", url, |api, path| async move { api.create_multipart(&path).await })
            .map_err(|failure| failure.into_error("write", url))?;
        let upload = Self {
            requester: requester.clone(),
            url: url.clone(),
            id,
            parts: Vec::new(),
            in_flight: VecDeque::new(),
            bytes: 0,
            is_complete: false,
        };
        requester.put(&marker_of(url), format!("{}\n{}", url.name(), upload.id).into())?;
        Ok(upload)
    }

    pub(crate) fn add_part(&mut self, bytes: Bytes) -> Result<()> {
        self.wait_until_in_flight(PARTS_IN_FLIGHT - 1)?;
        self.bytes += bytes.len() as u64;
        let index = self.parts.len() + self.in_flight.len();
        let requester = self.requester.clone();
        let url = self.url.clone();
        let id = self.id.clone();
        self.in_flight.push_back(BackgroundRequest::start(move || {
            let response = requester.send("multipart", &url, move |api, path| async move {
                api.put_part(&path, &id, index, bytes.into()).await
            });
            if_found(response).map_err(|failure| failure.into_error("write", &url))?.ok_or_else(|| aborted(&url))
        })?);
        Ok(())
    }

    fn wait_until_in_flight(&mut self, parts_max: usize) -> Result<()> {
        while self.in_flight.len() > parts_max
            && let Some(part) = self.in_flight.pop_front()
        {
            self.parts.push(part.wait()?);
        }
        Ok(())
    }

    pub(crate) fn complete(mut self) -> Result<()> {
        self.wait_until_in_flight(0)?;
        let id = self.id.clone();
        let parts = std::mem::take(&mut self.parts);
        let response = self.requester.send("multipart", &self.url, move |api, path| async move {
            api.complete_multipart(&path, &id, parts).await
        });
        if let Err(failure) = response {
            if failure.is_transient() {
                return Err(failure.into_error("write", &self.url));
            }
            // After a lost response, the retry is rejected because the upload has become an object.
            if self.requester.head(&self.url)?.is_none_or(|object| object.size != self.bytes) {
                return Err(if failure.code() == Code::NotFound {
                    aborted(&self.url)
                } else {
                    failure.into_error("write", &self.url)
                });
            }
        }
        self.is_complete = true;
        self.requester.delete(&marker_of(&self.url))
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if self.is_complete {
            return;
        }
        let requester = self.requester.clone();
        let url = self.url.clone();
        let id = std::mem::take(&mut self.id);
        let in_flight = std::mem::take(&mut self.in_flight);
        // If this fails, the marker remains for the cleanup of the directory.
        let _detached = BackgroundRequest::start(move || {
            // A part that arrives after the abort could be kept.
            in_flight.into_iter().for_each(|part| drop(part.wait()));
            abort(&requester, &url, id)?;
            requester.delete(&marker_of(&url))
        });
    }
}

pub(crate) fn is_marker(name: &str) -> bool {
    name.starts_with('.') && name.ends_with(UPLOAD_SUFFIX)
}

/// Aborts the upload that a marker names, if it is still unfinished.
pub(crate) fn abort_marked(requester: &Requester, marker: &ObjectUrl) -> Result<()> {
    let (bytes, _) = match requester.get(marker, 0..MARKER_BYTES_MAX) {
        Err(error) if error.code == Code::NotFound => return Ok(()),
        response => response?,
    };
    let text = String::from_utf8_lossy(&bytes);
    let Some((name, id)) = text.split_once('\n') else { return Ok(()) };
    let file = sibling(marker, name);
    if marker_of(&file) == *marker { abort(requester, &file, id.to_owned()) } else { Ok(()) }
}

fn abort(requester: &Requester, url: &ObjectUrl, id: String) -> Result<()> {
    if id.is_empty() {
        return Ok(());
    }
    let response =
        requester.send("multipart", url, move |api, path| async move { api.abort_multipart(&path, &id).await });
    if_found(response).map(drop).map_err(|failure| failure.into_error("abort the upload of", url))
}

fn marker_of(file: &ObjectUrl) -> ObjectUrl {
    sibling(file, &format!(".{}{UPLOAD_SUFFIX}", file.name().trim_start_matches('.')))
}

fn sibling(url: &ObjectUrl, name: &str) -> ObjectUrl {
    url.with_key(format!("{}{name}", url.key.strip_suffix(url.name()).unwrap_or_default()))
}

fn aborted(url: &ObjectUrl) -> Error {
    Error::new(Code::Io, format!("the upload of {url} was aborted by another process"))
}
