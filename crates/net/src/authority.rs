//! A directory with a cluster's CA and its admin's first token, and in it one for each node, with all that this needs and no more.
//!
//! Invariants: what is secret is never readable for others, not for a moment; a file is replaced in one step, and a node's key lies in
//! the file of its certificate, so that whoever reads them meanwhile gets a pair.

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

/// How long a node's certificate holds, unless something else is wanted.
pub const DAYS_DEFAULT: u32 = 3650;
/// How long a CA holds, and a certificate at most.
pub const DAYS_MAX: u32 = 36_500;
const DAY: Duration = Duration::from_hours(24);
const SECRET: u32 = 0o600;
const PUBLIC: u32 = 0o644;
/// Under which every node is reached on its own machine, by clients that check host names.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Where the files of such a directory lie.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout(pub PathBuf);

impl Layout {
    /// The CA's certificate, which everybody needs.
    pub fn ca(&self) -> PathBuf {
        self.0.join("ca.pem")
    }

    /// Its key, which only this module needs.
    pub fn ca_key(&self) -> PathBuf {
        self.0.join("ca.key")
    }

    /// The admin's first token.
    pub fn admin_token(&self) -> PathBuf {
        self.0.join("admin.token")
    }

    /// What a node is to be given.
    pub fn directory(&self, node: &NodeName) -> PathBuf {
        self.0.join(node.to_string().replace('/', "-"))
    }

    /// A node's certificate and key.
    pub fn certificate(&self, node: &NodeName) -> PathBuf {
        self.directory(node).join("node.pem")
    }

    /// Its copy of the CA's certificate.
    pub fn ca_of(&self, node: &NodeName) -> PathBuf {
        Self(self.directory(node)).ca()
    }

    /// Its copy of the admin's token, if it is a JobManager.
    pub fn admin_token_of(&self, node: &NodeName) -> Option<PathBuf> {
        matches!(node, NodeName::JobManager(_)).then(|| Self(self.directory(node)).admin_token())
    }

    /// Its configuration.
    pub fn security(&self, node: &NodeName) -> Security {
        Security { ca: Some(self.ca_of(node)), certificate: Some(self.certificate(node)), ..Security::default() }
    }

    /// Replaces a file. It belongs to whom the whole directory belongs: root may renew what the user of the servers reads.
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

    /// Writes one of the files that nothing could make again.
    fn write_durably(&self, path: &Path, text: &str, mode: u32) -> Result<()> {
        let synced = self.write(path, text, mode)?.sync_all().and_then(|()| File::open(&self.0)?.sync_all());
        synced.map_err(|error| unwritten(path, &error))
    }
}

/// A CA that issues certificates into its directory, which is locked meanwhile.
#[derive(Debug)]
pub struct Authority {
    layout: Layout,
    issuer: Issuer<'static, KeyPair>,
    _alone: File,
}

impl Authority {
    /// Opens the CA of a directory. Makes the directory, the CA and the admin's token where they are missing.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` for a CA without its key; `CORRUPT` or `IO`, naming the file.
    pub fn open(layout: &Layout) -> Result<Self> {
        let alone = std::fs::create_dir_all(&layout.0)
            .and_then(|()| File::open(&layout.0))
            .map_err(|error| Error::io(format!("could not create {}", layout.0.display()), &error))?;
        // Where directories cannot be locked, as on NFS, nobody is kept from using them.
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

    /// Gives a node a new key and certificate, in place of what it had. `hosts` are the names and addresses under which clients
    /// other than Weir's reach it.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for a host that is none; `IO`.
    pub fn issue(&self, node: &NodeName, hosts: &[String], days: u32) -> Result<()> {
        self.issue_until(node, hosts, SystemTime::now() + DAY * days.min(DAYS_MAX))
    }

    /// The same for a certificate that ends at a given time.
    ///
    /// # Errors
    /// As [`Authority::issue`].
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

    /// Makes a node's files durable, for one that does not get new ones whenever it starts.
    ///
    /// # Errors
    /// `IO`.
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

/// The name of a CA follows from its key, so that the key is all that issuing needs, and no two CAs have one name.
fn authority_parameters(key: &KeyPair) -> CertificateParams {
    let digest = ring::digest::digest(&ring::digest::SHA256, key.public_key_raw());
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, format!("Weir CA {}", hex(&digest.as_ref()[..8])));
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    hold_until(&mut parameters, SystemTime::now() + DAY * DAYS_MAX);
    parameters
}

/// From yesterday on, as clocks differ.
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
