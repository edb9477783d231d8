//! A certificate authority backed by a directory. The directory holds the cluster's CA, the initial admin token, and
//! one subdirectory per node with only the files that the node needs.
//!
//! Invariants:
//! - Secret files are never readable by other users, even briefly.
//! - Files are replaced atomically, and a node's key and certificate share one file, so a concurrent reader always gets
//!   a matching pair.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    SanType,
};
use weir_types::{Code, Error, Result};

use crate::name::NodeName;
use crate::security::Security;

/// The default validity of a node certificate, in days.
pub const DAYS_DEFAULT: u32 = 3650;
/// The validity of a CA and the maximum validity of a node certificate, in days.
pub const DAYS_MAX: u32 = 36_500;
const DAY: Duration = Duration::from_hours(24);
const SECRET: u32 = 0o600;
const PUBLIC: u32 = 0o644;
/// The loopback names included in every node certificate, for local clients that verify host names.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The file paths within a CA directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout(pub PathBuf);

impl Layout {
    /// Returns the path of the CA certificate, which every node and client needs.
    pub fn ca(&self) -> PathBuf {
        self.0.join("ca.pem")
    }

    /// Returns the path of the CA's private key, which only this module needs.
    pub fn ca_key(&self) -> PathBuf {
        self.0.join("ca.key")
    }

    /// Returns the path of the initial admin token.
    pub fn admin_token(&self) -> PathBuf {
        self.0.join("admin.token")
    }

    /// Returns the directory of the files to deploy to a node.
    pub fn directory(&self, node: &NodeName) -> PathBuf {
        self.0.join(node.to_string().replace('/', "-"))
    }

    /// Returns the path of a node's certificate and key.
    pub fn certificate(&self, node: &NodeName) -> PathBuf {
        self.directory(node).join("node.pem")
    }

    /// Returns the path of a node's copy of the CA certificate.
    pub fn ca_of(&self, node: &NodeName) -> PathBuf {
        Self(self.directory(node)).ca()
    }

    /// Returns the path of a node's copy of the admin token, or `None` unless the node is a JobManager.
    pub fn admin_token_of(&self, node: &NodeName) -> Option<PathBuf> {
        matches!(node, NodeName::JobManager(_)).then(|| Self(self.directory(node)).admin_token())
    }

    /// Returns the security configuration that refers to a node's files.
    pub fn security(&self, node: &NodeName) -> Security {
        Security { ca: Some(self.ca_of(node)), certificate: Some(self.certificate(node)), ..Security::default() }
    }

    /// Atomically replaces a file. The file gets the directory's owner, so that root can renew files that the servers'
    /// user must read.
    fn write(&self, path: &Path, text: &str, mode: u32) -> Result<File> {
        let temporary = path.with_added_extension("new");
        let written = || {
            let _absent = std::fs::remove_file(&temporary);
            let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
            self.hand_over(&file)?;
            file.write_all(text.as_bytes())?;
            std::fs::rename(&temporary, path).map(|()| file)
        };
        written().map_err(|error| unwritten(path, &error))
    }

    fn hand_over(&self, file: &File) -> std::io::Result<()> {
        let owner = std::fs::metadata(&self.0)?;
        let _not_root = std::os::unix::fs::fchown(file, Some(owner.uid()), Some(owner.gid()));
        Ok(())
    }

    /// Writes and syncs a file that cannot be regenerated.
    fn write_durably(&self, path: &Path, text: &str, mode: u32) -> Result<()> {
        let synced = self.write(path, text, mode)?.sync_all().and_then(|()| File::open(&self.0)?.sync_all());
        synced.map_err(|error| unwritten(path, &error))
    }
}

/// A CA that issues certificates into its directory. It holds a lock on the directory while it is open.
#[derive(Debug)]
pub struct Authority {
    layout: Layout,
    issuer: Issuer<'static, KeyPair>,
    _alone: File,
}

impl Authority {
    /// Opens the CA in a directory, creating the directory, the CA and the admin token if they are missing.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the CA certificate exists without its key, or `CORRUPT` or `IO` with the name of the
    /// file.
    pub fn open(layout: &Layout) -> Result<Self> {
        let alone = std::fs::create_dir_all(&layout.0)
            .and_then(|()| File::open(&layout.0))
            .map_err(|error| Error::io(format!("could not create {}", layout.0.display()), &error))?;
        // Continue without the lock on file systems that cannot lock directories, such as NFS.
        let _unlocked = alone.lock();
        let key = authority_key(layout)?;
        let parameters = authority_parameters(&key);
        if !layout.ca().exists() {
            layout.write_durably(&layout.ca(), &parameters.self_signed(&key).map_err(failed)?.pem(), PUBLIC)?;
        }
        if !layout.admin_token().exists() {
            let random: [u8; 32] = ring::rand::generate(&ring::rand::SystemRandom::new()).map_err(failed)?.expose();
            layout.write_durably(&layout.admin_token(), &format!("{}\n", hex(&random)), SECRET)?;
        }
        Ok(Self { layout: layout.clone(), issuer: Issuer::new(parameters, key), _alone: alone })
    }

    /// Issues a new key and certificate for a node, replacing any existing ones. `hosts` lists the names and addresses
    /// by which non-Weir clients reach the node.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for an invalid host, or `IO`.
    pub fn issue(&self, node: &NodeName, hosts: &[String], days: u32) -> Result<()> {
        self.issue_until(node, hosts, SystemTime::now() + DAY * days.min(DAYS_MAX))
    }

    /// Like `issue`, but the certificate expires at `end`.
    ///
    /// # Errors
    /// The same as [`Authority::issue`].
    pub fn issue_until(&self, node: &NodeName, hosts: &[String], end: SystemTime) -> Result<()> {
        let is_legal = |c: char| c.is_ascii_alphanumeric() || "-_.:*".contains(c);
        if let Some(host) = hosts.iter().find(|host| host.is_empty() || !host.chars().all(is_legal)) {
            return Err(Error::invalid(format!("{host:?} is not a valid host name or IP address")));
        }
        let hosts: Vec<String> = LOCAL_HOSTS.map(str::to_owned).into_iter().chain(hosts.iter().cloned()).collect();
        let mut parameters = CertificateParams::new(hosts).map_err(failed)?;
        parameters.subject_alt_names.push(SanType::URI(node.uri().try_into().map_err(failed)?));
        parameters.distinguished_name.push(DnType::CommonName, node.to_string());
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        parameters.use_authority_key_identifier_extension = true;
        hold_until(&mut parameters, end);
        let key = KeyPair::generate().map_err(failed)?;
        let certificate = parameters.signed_by(&key, &self.issuer).map_err(failed)?;

        let layout = &self.layout;
        let directory = self.layout.directory(node);
        if !directory.exists() {
            let made = std::fs::create_dir(&directory).and_then(|()| layout.hand_over(&File::open(&directory)?));
            made.map_err(|error| unwritten(&directory, &error))?;
        }
        layout.write(&layout.ca_of(node), &read(&layout.ca())?, PUBLIC)?;
        if let Some(copy) = layout.admin_token_of(node) {
            layout.write(&copy, &read(&layout.admin_token())?, SECRET)?;
        }
        layout.write(&layout.certificate(node), &(certificate.pem() + &key.serialize_pem()), SECRET).map(drop)
    }

    /// Syncs a node's files to disk. This is needed unless the node gets new files at every start.
    ///
    /// # Errors
    /// `IO` if a file cannot be synced.
    pub fn sync(&self, node: &NodeName) -> Result<()> {
        let layout = &self.layout;
        let always = [layout.ca_of(node), layout.certificate(node), layout.directory(node), layout.0.clone()];
        let sync = |path: PathBuf| {
            File::open(&path).and_then(|file| file.sync_all()).map_err(|error| unwritten(&path, &error))
        };
        layout.admin_token_of(node).into_iter().chain(always).try_for_each(sync)
    }
}

fn authority_key(layout: &Layout) -> Result<KeyPair> {
    let path = layout.ca_key();
    match std::fs::read_to_string(&path) {
        Ok(text) => KeyPair::from_pem(&text).map_err(|error| {
            Error::new(Code::Corrupt, format!("{} is damaged", path.display()))
                .with_detail(error.to_string())
                .with_hint(
                    "Restore the file, or delete it and ca.pem to create a new CA; every node then needs a new \
                     certificate.",
                )
        }),
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(Error::io(format!("could not read {}", path.display()), &error))
        }
        Err(_) if layout.ca().exists() => {
            Err(Error::new(Code::FailedPrecondition, format!("the CA's private key {} is missing", path.display()))
                .with_hint("Issue certificates where the CA was created, or choose an empty directory for a new CA."))
        }
        Err(_) => {
            let key = KeyPair::generate().map_err(failed)?;
            layout.write_durably(&path, &key.serialize_pem(), SECRET).map(|()| key)
        }
    }
}

/// Returns the CA's certificate parameters. Its name is derived from its key, so issuing needs only the key and every
/// CA has a distinct name.
fn authority_parameters(key: &KeyPair) -> CertificateParams {
    let digest = ring::digest::digest(&ring::digest::SHA256, key.public_key_raw());
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, format!("Weir CA {}", hex(&digest.as_ref()[..8])));
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    hold_until(&mut parameters, SystemTime::now() + DAY * DAYS_MAX);
    parameters
}

/// Sets the validity period. It starts one day in the past to allow for clock skew.
fn hold_until(parameters: &mut CertificateParams, end: SystemTime) {
    parameters.not_before = (SystemTime::now().min(end) - DAY).into();
    parameters.not_after = end.into();
}

fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).map_err(|error| Error::io(format!("could not read {}", path.display()), &error))
}

fn unwritten(path: &Path, error: &std::io::Error) -> Error {
    Error::io(format!("could not write {}", path.display()), error)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn failed(why: impl ToString) -> Error {
    Error::internal("could not create a certificate").with_detail(why.to_string())
}
