//! Runs real local object stores behind a proxy that injects faults: MinIO for S3, and Azurite for Azure.

mod proxy;

use std::path::PathBuf;
use std::process::Command;
use std::{fs, io};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;

pub use self::proxy::{Fault, FaultProxy};
use crate::port::Port;
use crate::programs::{Programs, installed};

const SERVER: &str = "object-store";
const BUCKET: &str = "weir";
/// The S3 access key, and the Azure account.
const USER: &str = "tester";
/// The S3 secret key, and the Azure account key.
const KEY: &str = "b25seS1mb3ItbG9jYWwtdGVzdHMh";

#[derive(Clone, Copy, Debug)]
enum Api {
    S3,
    Azure,
}

/// A running object store with the empty bucket `weir`. It ends when it is dropped, or with the process.
#[derive(Debug)]
pub struct ObjectServer {
    api: Api,
    proxy: FaultProxy,
    /// The URL of the proxy.
    endpoint: String,
    programs: Programs,
    port: Port,
}

impl ObjectServer {
    /// Returns whether the named tools are installed, and prints a message if not. They are `minio`, `azurite` and `pyarrow`.
    pub fn is_installed(names: &[&str]) -> bool {
        names.iter().all(|name| installed(name).is_some())
    }

    /// Starts MinIO.
    ///
    /// # Errors
    /// If it is not installed or does not start.
    pub fn minio() -> io::Result<Self> {
        let server = Self::new(Api::S3, "")?;
        let directory = server.programs.directory();
        let mut command = Command::new(directory_of("minio")?.join("bin/minio"));
        command.args(["server", "--quiet", "--address", &server.port.to_string(), "--certs-dir"]);
        command.arg(directory.join("certificates")).arg(directory.join("data"));
        command.envs([("MINIO_ROOT_USER", USER), ("MINIO_ROOT_PASSWORD", KEY), ("MINIO_CI_CD", "on")]);
        command.envs(["MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"].map(|name| (name, "off")));
        server.launch(&command)
    }

    /// Starts Azurite.
    ///
    /// # Errors
    /// If it is not installed or does not start.
    pub fn azurite() -> io::Result<Self> {
        let server = Self::new(Api::Azure, &format!("/{USER}"))?;
        let mut command = Command::new("node");
        command.arg(directory_of("azurite")?.join("node_modules/azurite/dist/src/blob/main.js"));
        command.args(["--blobHost", "127.0.0.1", "--blobPort", &server.port.address().port().to_string()]);
        command.args(["--inMemoryPersistence", "--disableTelemetry", "--skipApiVersionCheck", "--silent"]);
        command.env("AZURITE_ACCOUNTS", format!("{USER}:{KEY}"));
        server.launch(&command)
    }

    fn new(api: Api, base_path: &str) -> io::Result<Self> {
        let port = Port::reserve()?;
        let proxy = FaultProxy::start(port.address())?;
        let endpoint = format!("http://{}{base_path}", proxy.address());
        Ok(Self { api, proxy, endpoint, programs: Programs::new(SERVER)?, port })
    }

    fn launch(self, command: &Command) -> io::Result<Self> {
        self.programs.start(SERVER, command)?;
        self.programs.wait_for(SERVER, || {
            let _may_exist_already = self.request("PUT", &[]);
            self.keys("").map(|_| true)
        })?;
        Ok(self)
    }

    /// Returns the URL of a key in the bucket.
    pub fn url(&self, key: &str) -> String {
        match self.api {
            Api::S3 => format!("s3://{BUCKET}/{key}"),
            Api::Azure => format!("az://{BUCKET}/{key}"),
        }
    }

    /// Returns the proxy, to which the settings, the environment and the table options refer.
    pub fn proxy(&self) -> &FaultProxy {
        &self.proxy
    }

    /// Returns the endpoint and the credentials as table options.
    pub fn settings(&self) -> Vec<(&'static str, &str)> {
        self.named(match self.api {
            Api::S3 => ["s3.endpoint", "s3.access-key", "s3.secret-key"],
            Api::Azure => ["azure.endpoint", "azure.account", "azure.account-key"],
        })
    }

    /// Returns the endpoint and the credentials as environment variables.
    pub fn environment(&self) -> Vec<(&'static str, &str)> {
        self.named(match self.api {
            Api::S3 => ["AWS_ENDPOINT_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
            Api::Azure => ["AZURE_STORAGE_ENDPOINT", "AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT_KEY"],
        })
    }

    fn named(&self, names: [&'static str; 3]) -> Vec<(&'static str, &str)> {
        names.into_iter().zip([self.endpoint.as_str(), USER, KEY]).collect()
    }

    /// Returns the settings in the syntax of a `WITH` clause.
    pub fn table_options(&self) -> String {
        self.settings().iter().map(|(key, value)| format!("'{key}' = '{value}'")).collect::<Vec<_>>().join(", ")
    }

    /// Returns the first 1,000 keys that begin with `prefix`, sorted. This bypasses the proxy.
    ///
    /// # Errors
    /// If the server does not respond.
    pub fn keys(&self, prefix: &str) -> io::Result<Vec<String>> {
        let (listing, tag) = match self.api {
            Api::S3 => (self.request("GET", &[("prefix", prefix)])?, "<Key>"),
            Api::Azure => (self.request("GET", &[("comp", "list"), ("prefix", prefix)])?, "<Name>"),
        };
        Ok(listing.split(tag).skip(1).filter_map(|rest| rest.split('<').next()).map(str::to_owned).collect())
    }

    /// Counts the multipart uploads on MinIO's disk.
    ///
    /// # Errors
    /// If the server is not MinIO.
    pub fn unfinished_uploads(&self) -> io::Result<usize> {
        let objects = fs::read_dir(self.programs.directory().join("data/.minio.sys/multipart"))?.flatten();
        let uploads = objects.flat_map(|object| fs::read_dir(object.path())).flatten().flatten();
        Ok(uploads.filter(|upload| upload.path().join("xl.meta").exists()).count())
    }

    /// Runs Python code in which `pa` is pyarrow and `s3` is its file system for MinIO, and returns the output. This
    /// bypasses the proxy.
    ///
    /// # Errors
    /// If the code fails.
    pub fn pyarrow(&self, code: &str) -> io::Result<String> {
        let script = format!(
            "import os, sys, pyarrow as pa, pyarrow.dataset, pyarrow.fs, pyarrow.parquet\n\
             s3 = pa.fs.S3FileSystem(access_key='{USER}', secret_key='{KEY}', region='us-east-1', scheme='http', \
             endpoint_override='{}', connect_timeout=60, request_timeout=60)\n\
             {code}\n\
             # The threads of pyarrow can abort a normal exit.\n\
             sys.stdout.flush(); os._exit(0)",
            self.port
        );
        let mut command = Command::new(directory_of("pyarrow")?.join("bin/python"));
        command.env_clear().env("HOME", self.programs.directory()).env("AWS_EC2_METADATA_DISABLED", "true");
        let output = command.args(["-c", &script]).output()?;
        if !output.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned()));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Sends a signed request for the bucket. `parameters` must be sorted.
    fn request(&self, method: &str, parameters: &[(&str, &str)]) -> io::Result<String> {
        // HTTP/1.0 has no chunked responses.
        let send = |target: &str, headers: &str| {
            let head = format!("{target} HTTP/1.0\r\nHost: {}\r\nContent-Length: 0\r\n{headers}", self.port);
            proxy::exchange(self.port.address(), &head, &[]).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
        };
        let sign = |algorithm, key: &[u8], text: String| {
            STANDARD.encode(hmac::sign(&hmac::Key::new(algorithm, key), text.as_bytes()))
        };
        let joined = |between: &str, after: &str| -> String {
            let present = parameters.iter().filter(|(_, value)| !value.is_empty());
            present.flat_map(|(name, value)| [*name, between, *value, after]).collect()
        };
        let unsigned = send("GET /", "")?;
        let date = proxy::header(&unsigned, "date").unwrap_or_default();
        let query = joined("=", "&");
        let response = match self.api {
            Api::S3 => {
                let signature = sign(
                    hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
                    KEY.as_bytes(),
                    format!("{method}\n\n\n{date}\n/{BUCKET}"),
                );
                send(
                    &format!("{method} /{BUCKET}?{query}"),
                    &format!("Date: {date}\r\nAuthorization: AWS {USER}:{signature}\r\n"),
                )?
            }
            Api::Azure => {
                let resource = format!("/{USER}/{USER}/{BUCKET}\n{}restype:container", joined(":", "\n"));
                let text = format!("{method}{}x-ms-date:{date}\n{resource}", "\n".repeat(12));
                let signature = sign(hmac::HMAC_SHA256, &STANDARD.decode(KEY).map_err(io::Error::other)?, text);
                let headers = format!("x-ms-date: {date}\r\nAuthorization: SharedKey {USER}:{signature}\r\n");
                send(&format!("{method} /{USER}/{BUCKET}?{query}restype=container"), &headers)?
            }
        };
        if response.get(9..11) == Some("20") { Ok(response) } else { Err(io::Error::other(response)) }
    }
}

fn directory_of(program: &str) -> io::Result<PathBuf> {
    installed(program).ok_or_else(|| io::Error::other(format!("{program} is not installed")))
}
