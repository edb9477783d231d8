//! The operations on the objects of a bucket.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use object_store::list::PaginatedListOptions;
use object_store::{Attribute, AttributeValue, GetOptions, ObjectMeta, ObjectStoreExt, PutMode, PutOptions};
use weir_types::location::ObjectUrl;
use weir_types::{Code, Error, Result};

use crate::failure::Failure;
use crate::requests::{Requester, path_of};
use crate::{Created, FileInfo, Listing, concurrently};

/// The largest range that one request reads, which is also the most that a retry repeats.
pub(crate) const RANGE_BYTES_MAX: u64 = 8 << 20;

/// The key of the metadata that identifies the call that created an object.
const WRITE_ID: &str = "weirwriteid";

/// How far a listing descends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    Children,
    Descendants,
}

impl Requester {
    pub(crate) fn head(&self, url: &ObjectUrl) -> Result<Option<ObjectMeta>> {
        if url.key.is_empty() {
            return Ok(None);
        }
        let response = self.send("head", url, |api, path| async move { api.head(&path).await });
        if_found(response).map_err(|failure| failure.into_error("read", url))
    }

    /// Reads the part of `range` that the object has.
    pub(crate) fn get(&self, url: &ObjectUrl, range: Range<u64>) -> Result<(Bytes, ObjectMeta)> {
        let first_end = range.end.min(range.start.saturating_add(RANGE_BYTES_MAX));
        let (first, meta) = self.get_once(url, range.start..first_end)?;
        let end = range.end.min(meta.size);
        if end <= first_end {
            return Ok((first, meta));
        }
        let mut all = Vec::from(first);
        let starts: Vec<u64> = (first_end..end).step_by(RANGE_BYTES_MAX as usize).collect();
        for starts in starts.chunks(4) {
            for response in concurrently(starts, |start| self.get_once(url, *start..end.min(start + RANGE_BYTES_MAX))) {
                let (bytes, current) = response?;
                check_unchanged(url, &meta, &current)?;
                all.extend_from_slice(&bytes);
            }
        }
        Ok((all.into(), meta))
    }

    fn get_once(&self, url: &ObjectUrl, range: Range<u64>) -> Result<(Bytes, ObjectMeta)> {
        let head = || self.head(url)?.ok_or_else(|| not_found(url));
        if range.is_empty() {
            return Ok((Bytes::new(), head()?));
        }
        let options = GetOptions { range: Some(range.clone().into()), ..GetOptions::default() };
        let response = self.send("get", url, move |api, path| async move {
            let response = api.get_opts(&path, options).await?;
            let meta = response.meta.clone();
            Ok((response.bytes().await?, meta))
        });
        response.or_else(|failure| {
            // Stores differ in how they reject a range that begins at or after the end of the object.
            if failure.code() == Code::Io {
                let meta = head()?;
                if meta.size <= range.start {
                    return Ok((Bytes::new(), meta));
                }
            }
            Err(failure.into_error("read", url))
        })
    }

    pub(crate) fn put(&self, url: &ObjectUrl, bytes: Bytes) -> Result<()> {
        let response = self.send("put", url, move |api, path| async move { api.put(&path, bytes.into()).await });
        response.map(drop).map_err(|failure| failure.into_error("write", url))
    }

    /// Creates an object unless it exists. A retry after a lost response finds the object of the first try, and
    /// recognises it by a random id.
    pub(crate) fn put_if_absent(&self, url: &ObjectUrl, bytes: Bytes) -> Result<Created> {
        const TRIES: u32 = 4;
        let key = Attribute::Metadata(WRITE_ID.into());
        let id = AttributeValue::from(format!("{:032x}", rand::random::<u128>()));
        let mut options = PutOptions::from(PutMode::Create);
        options.attributes.insert(key.clone(), id.clone());
        for _ in 0..TRIES {
            let payload = bytes.clone().into();
            let options = options.clone();
            match self.send("put", url, move |api, path| async move { api.put_opts(&path, payload, options).await }) {
                Ok(_) => return Ok(Created::New),
                Err(failure) if failure.code() == Code::AlreadyExists => {}
                Err(failure) => return Err(failure.into_error("create", url)),
            }
            let existing = self.send("head", url, |api, path| async move {
                Ok(api.get_opts(&path, GetOptions { head: true, ..GetOptions::default() }).await?.attributes)
            });
            if let Some(attributes) = if_found(existing).map_err(|failure| failure.into_error("create", url))? {
                return Ok(if attributes.get(&key) == Some(&id) { Created::New } else { Created::Exists });
            }
        }
        Err(Error::unavailable(format!("could not create {url}"))
            .with_detail("The store reports that the object exists, but does not return it."))
    }

    /// Copies an object within its bucket. Returns `false` if the store declines, as S3 does above 5 GiB.
    pub(crate) fn copy(&self, from: &ObjectUrl, to: &ObjectUrl) -> Result<bool> {
        let target = path_of(to)?;
        match self.send("copy", from, move |api, path| async move { api.copy(&path, &target).await }) {
            Ok(()) => Ok(true),
            Err(failure) if matches!(failure.status(), Some(400 | 501)) => Ok(false),
            Err(failure) => Err(failure.into_error("copy", from)),
        }
    }

    pub(crate) fn delete(&self, url: &ObjectUrl) -> Result<()> {
        // With an empty key, the request would delete the bucket.
        if url.key.is_empty() {
            return Ok(());
        }
        let response = self.send("delete", url, |api, path| async move { api.delete(&path).await });
        if_found(response).map(drop).map_err(|failure| failure.into_error("delete", url))
    }

    /// Lists the entries whose path relative to `directory` begins with `prefix`, and passes each page to `visit`.
    pub(crate) fn list(
        &self,
        directory: &ObjectUrl,
        prefix: &str,
        depth: Depth,
        mut visit: impl FnMut(Listing) -> ControlFlow<()>,
    ) -> Result<()> {
        let base = directory.prefix();
        let relative = |key: &str| key.strip_prefix(&base).filter(|name| !name.is_empty()).map(str::to_owned);
        let mut page_token = None;
        loop {
            let prefix = Some(format!("{base}{prefix}")).filter(|prefix| !prefix.is_empty());
            let delimiter = (depth == Depth::Children).then(|| "/".into());
            let options = PaginatedListOptions { delimiter, page_token, ..PaginatedListOptions::default() };
            let page =
                self.send("list", directory, move |api, _| async move {
                    api.list_paginated(prefix.as_deref(), options).await
                })
                .map_err(|failure| failure.into_error("list", directory))?;
            let files =
                page.result.objects.iter().filter_map(|meta| Some(file_info(relative(meta.location.as_ref())?, meta)));
            let directories = page.result.common_prefixes.iter().filter_map(|path| relative(path.as_ref()));
            let flow = visit(Listing { files: files.collect(), directories: directories.collect() });
            page_token = page.page_token.filter(|token| !token.is_empty());
            if flow.is_break() || page_token.is_none() {
                return Ok(());
            }
        }
    }

    pub(crate) fn list_all(&self, directory: &ObjectUrl, prefix: &str, depth: Depth) -> Result<Listing> {
        let mut all = Listing::default();
        self.list(directory, prefix, depth, |page| {
            all.files.extend(page.files);
            all.directories.extend(page.directories);
            ControlFlow::Continue(())
        })?;
        Ok(all)
    }
}

pub(crate) fn if_found<T>(response: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match response {
        Err(failure) if failure.code() == Code::NotFound => Ok(None),
        response => response.map(Some),
    }
}

pub(crate) fn not_found(url: &ObjectUrl) -> Error {
    Error::not_found(format!("file {url} does not exist"))
}

pub(crate) fn file_info(name: String, meta: &ObjectMeta) -> FileInfo {
    FileInfo { name, bytes: meta.size, modified_ms: meta.last_modified.timestamp_millis(), inode: None }
}

/// Checks that two ranges are from the same version of an object.
pub(crate) fn check_unchanged(url: &ObjectUrl, first: &ObjectMeta, current: &ObjectMeta) -> Result<()> {
    if first.e_tag == current.e_tag && first.size == current.size {
        return Ok(());
    }
    Err(Error::new(Code::Io, format!("file {url} was replaced while it was being read"))
        .with_hint("Write new data under a new name."))
}
