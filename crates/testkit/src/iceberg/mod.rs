//! Runs Apache Iceberg's REST catalog, and reads and writes tables with its Java library and with PyIceberg.

use std::io;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

use crate::port::Port;
use crate::programs::{Programs, installed, started};

const NAME: &str = "iceberg";

/// A running catalog whose warehouse is a local directory. It ends when it is dropped, or with the process.
#[derive(Debug)]
pub struct RestCatalog {
    installation: PathBuf,
    programs: Programs,
    port: Port,
}

/// A way in which the catalog fails commits.
#[derive(Clone, Copy, Debug)]
pub enum CommitFault {
    /// Commits succeed.
    None,
    /// Every other commit succeeds, and reports a failure.
    LostResponses,
    /// No commit succeeds.
    Rejections,
}

impl RestCatalog {
    /// Starts a catalog and waits until it responds. Prints a message and returns `None` if it is not installed.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start() -> Option<Self> {
        let installation = installed(NAME)?;
        let server = Self { installation, programs: started(Programs::new(NAME)), port: started(Port::reserve()) };
        server.restart();
        Some(server)
    }

    /// Returns the value for the `uri` option.
    pub fn uri(&self) -> String {
        format!("http://{}", self.port)
    }

    /// Kills the catalog as `kill -9` does.
    ///
    /// # Panics
    /// If that fails.
    pub fn kill(&self) {
        started(self.programs.kill(NAME));
    }

    /// Starts the catalog again after [`RestCatalog::kill`], with the same tables and port.
    ///
    /// # Panics
    /// If it does not start.
    pub fn restart(&self) {
        let directory = self.programs.directory().display();
        let mut command = Command::new("java");
        command.args(["-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"]);
        command.arg(format!("{0}:{0}/*", self.installation.display())).arg("RestCatalog");
        command.arg(self.port.address().port().to_string()).arg("clients=1");
        command.args([
            format!("uri=jdbc:sqlite:{directory}/catalog.db"),
            format!("warehouse=file://{directory}/warehouse"),
        ]);
        started(self.programs.start(NAME, &command));
        started(self.programs.wait_for(NAME, || self.get("/v1/config").map(|_| true)));
    }

    fn get(&self, path: &str) -> io::Result<Value> {
        let mut curl = Command::new("curl");
        let output = curl
            .args(["-sS", "--fail-with-body", "--noproxy", "*", "--max-time", "100"])
            .arg(self.uri() + path)
            .output()?;
        if !output.status.success() {
            return Err(io::Error::other(format!("{path}: {output:?}")));
        }
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    /// Returns the rows of `DATABASE.TABLE` as the Java library reads them, sorted, with bars between their values. A table
    /// that does not exist has none. `&id=N` after the name selects rows through the table's statistics.
    ///
    /// # Panics
    /// If the table cannot be read.
    pub fn rows(&self, table: &str) -> Vec<String> {
        let rows = started(self.get(&format!("/java?action=read&table={table}")));
        let mut rows: Vec<String> = serde_json::from_value(rows).unwrap_or_default();
        rows.sort();
        rows
    }

    /// Returns the metadata of `DATABASE.TABLE`, or null if it does not exist.
    pub fn metadata(&self, table: &str) -> Value {
        let loaded = self.get(&format!("/v1/namespaces/{}", table.replacen('.', "/tables/", 1)));
        loaded.map(|mut loaded| loaded["metadata"].take()).unwrap_or_default()
    }

    /// Lists the tags, markers and staged transactions that Weir has in a table.
    pub fn leftovers(&self, table: &str) -> Vec<String> {
        let metadata = self.metadata(table);
        let keys = ["refs", "properties"]
            .into_iter()
            .filter_map(|member| metadata[member].as_object())
            .flat_map(|it| it.keys().cloned());
        let directory =
            metadata["location"].as_str().unwrap_or_default().trim_start_matches("file:").to_owned() + "/data";
        let files = std::fs::read_dir(directory)
            .into_iter()
            .flatten()
            .flatten()
            .map(|it| it.file_name().to_string_lossy().into_owned());
        let marks = keys.filter(|key| key.starts_with("weir-") || key.starts_with("weir.committed"));
        marks.chain(files.filter(|name| name.ends_with(".staged") || name.ends_with("-keys.parquet"))).collect()
    }

    /// Creates a table from a list such as `id:long,name:string`.
    ///
    /// # Panics
    /// If that fails.
    pub fn create(&self, table: &str, columns: &str) {
        started(self.get(&format!("/java?action=create&table={table}&columns={columns}")));
    }

    /// Commits lines such as `+|1|one` and `-|2|null` with equality deletes on the column `key`.
    ///
    /// # Panics
    /// If that fails.
    pub fn upsert(&self, table: &str, key: &str, lines: &[impl AsRef<str>]) {
        let file = self.programs.directory().join(format!("{table}.changes"));
        started(std::fs::write(&file, String::from_iter(lines.iter().flat_map(|line| [line.as_ref(), "\n"]))));
        started(self.get(&format!("/java?action=upsert&table={table}&key={key}&file={}", file.display())));
    }

    /// Changes the treatment of later commits.
    ///
    /// # Panics
    /// If the catalog is down.
    pub fn set_fault(&self, fault: CommitFault) {
        let kind = match fault {
            CommitFault::None => "none",
            CommitFault::LostResponses => "lose",
            CommitFault::Rejections => "reject",
        };
        started(self.get(&format!("/java?action=fault&kind={kind}")));
    }
}

/// An installation of PyIceberg.
#[derive(Debug)]
pub struct PyIceberg(PathBuf);

impl PyIceberg {
    /// Prints a message and returns `None` if it is not installed.
    pub fn find() -> Option<Self> {
        installed("pyiceberg").map(Self)
    }

    /// Runs Python code and returns the lines that it prints. The code has `pa`, the `catalog` with the given properties,
    /// and `show(scan)`, which prints rows in the form of [`RestCatalog::rows`].
    ///
    /// # Panics
    /// If the code fails.
    pub fn run(&self, catalog: &Value, code: &str) -> Vec<String> {
        let prelude = format!(
            "import pyarrow as pa\nfrom pyiceberg.catalog import load_catalog\ncatalog = load_catalog('lake', **{catalog})\n\
             def show(scan):\n for line in sorted('|'.join('null' if v is None else str(v) for v in row.values()) \
             for row in scan.to_arrow().to_pylist()): print(line)\n"
        );
        let mut python = Command::new(self.0.join("bin/python"));
        python.envs([("AWS_EC2_METADATA_DISABLED", "true"), ("NO_PROXY", "*"), ("no_proxy", "*")]);
        let output = started(python.arg("-c").arg(prelude + code).output());
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
    }
}

/// An installation of ClickHouse.
#[derive(Debug)]
pub struct ClickHouse(PathBuf);

impl ClickHouse {
    /// Prints a message and returns `None` if it is not installed.
    pub fn find() -> Option<Self> {
        installed("chdb").map(Self)
    }

    /// Runs a query in which `#` stands for the table in a local directory, and returns its rows in the form of
    /// [`RestCatalog::rows`].
    ///
    /// # Panics
    /// If the query fails.
    pub fn rows(&self, location: &str, query: &str) -> Vec<String> {
        let directory = location.trim_start_matches("file:");
        let mut python = Command::new(self.0.join("bin/python"));
        // ClickHouse reads only below its working directory.
        python.current_dir(directory).env("AWS_EC2_METADATA_DISABLED", "true");
        python.args(["-c", "import chdb, sys; print(chdb.query(sys.argv[1], 'TSV'), end='')"]);
        let output = started(python.arg(query.replace('#', &format!("icebergLocal('{directory}')"))).output());
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let mut rows =
            Vec::from_iter(String::from_utf8_lossy(&output.stdout).lines().map(|row| row.replace('\t', "|")));
        rows.sort();
        rows
    }
}
