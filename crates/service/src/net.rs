//! The address file, through which a process publishes its listening addresses. Clients need it when the process binds
//! to port 0.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};
use weir_types::{Code, Error, Result};

/// The contents of the `--address-file`: the process id and the listening addresses by name (`rpc`, `http`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressFile {
    /// The id of the listening process, which lets readers detect a stale file.
    pub pid: u32,
    /// The bound addresses.
    pub addresses: BTreeMap<String, SocketAddr>,
}

impl AddressFile {
    /// Creates the file contents for this process.
    pub fn new(addresses: impl IntoIterator<Item = (String, SocketAddr)>) -> Self {
        Self { pid: std::process::id(), addresses: addresses.into_iter().collect() }
    }

    /// Writes the file atomically.
    ///
    /// # Errors
    /// `IO`, naming the file.
    pub fn write(&self, path: &Path) -> Result<()> {
        let text = toml::to_string(self)
            .map_err(|error| Error::internal("could not write the addresses").with_detail(error.to_string()))?;
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(format!(".{}", self.pid));
        std::fs::write(&temporary, text)
            .and_then(|()| std::fs::rename(&temporary, path))
            .map_err(|error| Error::io(format!("could not write the address file {}", path.display()), &error))
    }

    /// Reads the file. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// `IO` or `CORRUPT`, naming the file.
    pub fn read(path: &Path) -> Result<Option<Self>> {
        let text = match std::fs::read_to_string(path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::io(format!("could not read the address file {}", path.display()), &error)),
        };
        toml::from_str(&text).map(Some).map_err(|error| {
            Error::new(Code::Corrupt, format!("{} is not an address file", path.display()))
                .with_detail(error.to_string().trim_end().to_owned())
        })
    }

    /// Returns the address of the listener `name`.
    ///
    /// # Errors
    /// `NOT_FOUND` if the process has no such listener.
    pub fn get(&self, name: &str) -> Result<SocketAddr> {
        let found = self.addresses.get(name).copied();
        found.ok_or_else(|| Error::not_found(format!("process {} has no listener {name:?}", self.pid)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_file_reads_back_and_is_absent_before() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("store.toml");
        assert_eq!(AddressFile::read(&path).unwrap(), None);
        let written = AddressFile::new([("rpc".to_owned(), "127.0.0.1:4242".parse().unwrap())]);
        written.write(&path).unwrap();
        let read = AddressFile::read(&path).unwrap().unwrap();
        assert_eq!(read, written);
        assert_eq!(read.get("rpc").unwrap().port(), 4242);
        assert_eq!(read.get("http").unwrap_err().code, Code::NotFound);
        std::fs::write(&path, "half").unwrap();
        assert_eq!(AddressFile::read(&path).unwrap_err().code, Code::Corrupt);
    }
}
