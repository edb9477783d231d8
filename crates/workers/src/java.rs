//! Compiles and installs the Java worker.
//!
//! The worker uses Flink's own type inference and conversions. A server compiles it against the configured Flink
//! distribution when it is first needed, so building Weir requires no JDK.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use parking_lot::Mutex;
use weir_types::{Code, Error, Result};

use crate::config::WorkerConfig;
use crate::host::Purpose;
use crate::process::find_program;
use crate::workspace::Workspace;

const SOURCES: &[(&str, &str)] = &[
    ("AggregateCall.java", include_str!("../java/weir/worker/AggregateCall.java")),
    ("AsyncCall.java", include_str!("../java/weir/worker/AsyncCall.java")),
    ("Call.java", include_str!("../java/weir/worker/Call.java")),
    ("Channel.java", include_str!("../java/weir/worker/Channel.java")),
    ("ColumnReader.java", include_str!("../java/weir/worker/ColumnReader.java")),
    ("ColumnWriter.java", include_str!("../java/weir/worker/ColumnWriter.java")),
    ("EvalCall.java", include_str!("../java/weir/worker/EvalCall.java")),
    ("FunctionLoader.java", include_str!("../java/weir/worker/FunctionLoader.java")),
    ("Invoker.java", include_str!("../java/weir/worker/Invoker.java")),
    ("JarLoader.java", include_str!("../java/weir/worker/JarLoader.java")),
    ("KnownEntries.java", include_str!("../java/weir/worker/KnownEntries.java")),
    ("Literals.java", include_str!("../java/weir/worker/Literals.java")),
    ("Main.java", include_str!("../java/weir/worker/Main.java")),
    ("Signature.java", include_str!("../java/weir/worker/Signature.java")),
    ("StoredList.java", include_str!("../java/weir/worker/StoredList.java")),
    ("StoredMap.java", include_str!("../java/weir/worker/StoredMap.java")),
    ("StoredView.java", include_str!("../java/weir/worker/StoredView.java")),
    ("Stubs.java", include_str!("../java/weir/worker/Stubs.java")),
    ("UsageException.java", include_str!("../java/weir/worker/UsageException.java")),
    ("ValueConverter.java", include_str!("../java/weir/worker/ValueConverter.java")),
    ("ViewField.java", include_str!("../java/weir/worker/ViewField.java")),
    ("ViewStore.java", include_str!("../java/weir/worker/ViewStore.java")),
    ("WireType.java", include_str!("../java/weir/worker/WireType.java")),
    ("WorkerContext.java", include_str!("../java/weir/worker/WorkerContext.java")),
];
const PACKAGE_DIRECTORY: &str = "classes/weir/worker";
/// Without a configuration, Log4j would print only errors. The server's log adds the time and the function.
const LOG4J_CONFIGURATION: &str = "rootLogger.level = INFO
rootLogger.appenderRef.console.ref = console
appender.console.name = console
appender.console.type = Console
appender.console.layout.type = PatternLayout
appender.console.layout.pattern = %p %c: %m%n
";
/// The packages into which the worker and Flink's serialisers reach by reflection.
const OPENED_PACKAGES: [&str; 7] = ["io", "lang", "nio", "time", "util", "util.concurrent", "util.concurrent.atomic"];
const SETUP_HINT: &str = "Java functions need a JDK of version 17 or later and the lib directory of a Flink \
    distribution on every server. Set FLINK_HOME, or the settings functions.java and functions.flink_lib.";

/// The names and contents of class files.
type ClassFiles = Vec<(String, Vec<u8>)>;

/// A cache of the compiled worker.
#[derive(Debug, Default)]
pub(crate) struct JavaInstaller {
    classes: Mutex<ClassFiles>,
}

impl JavaInstaller {
    /// Writes the worker's classes to a workspace, and returns its command line.
    pub(crate) fn install(
        &self,
        workspace: &Workspace,
        config: &WorkerConfig,
        purpose: Purpose,
    ) -> Result<Vec<OsString>> {
        let java = find_program(&config.java).map_err(|error| error.with_hint(SETUP_HINT))?;
        let class_path = format!("classes:{}/*", flink_lib(config)?.display());
        let mut classes = self.classes.lock();
        if classes.is_empty() {
            *classes = compile(Path::new(&java), &class_path)?;
        }
        for (name, contents) in classes.iter() {
            workspace.write(&format!("{PACKAGE_DIRECTORY}/{name}"), contents)?;
        }
        workspace.write("classes/log4j2.properties", LOG4J_CONFIGURATION.as_bytes())?;
        let mut command = vec![java];
        // The rest of the limit is for the JVM's code, class metadata and stacks.
        command.push(format!("-Xmx{}m", (config.memory_limit.0 >> 20) * 2 / 3).into());
        command.extend(["-Xms32m", "-XX:+UseSerialGC", "-XX:-UsePerfData"].map(OsString::from));
        command.extend(
            OPENED_PACKAGES.map(|name| OsString::from(format!("--add-opens=java.base/java.{name}=ALL-UNNAMED"))),
        );
        if purpose == Purpose::Planning {
            // The optimising compiler would not repay its cost.
            command.push("-XX:TieredStopAtLevel=1".into());
        }
        command.extend(config.java_options.iter().map(OsString::from));
        command.extend(["-cp", class_path.as_str(), "weir.worker.Main"].map(OsString::from));
        Ok(command)
    }
}

fn flink_lib(config: &WorkerConfig) -> Result<PathBuf> {
    let unusable = |message: String| Error::new(Code::FailedPrecondition, message).with_hint(SETUP_HINT);
    let directory = config.flink_lib.clone().or_else(|| Some(Path::new(&std::env::var_os("FLINK_HOME")?).join("lib")));
    let directory = directory.ok_or_else(|| unusable("Flink's libraries are not configured".to_owned()))?;
    directory.canonicalize().map_err(|error| unusable(format!("could not open {}: {error}", directory.display())))
}

fn compile(java: &Path, class_path: &str) -> Result<ClassFiles> {
    let workspace = Workspace::new()?;
    let mut compiler = Command::new(java);
    // The compiler inherits the JVM's class path, in which the launcher has expanded the wildcard.
    compiler.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", class_path, "com.sun.tools.javac.Main"]);
    compiler.args(["-proc:none", "-nowarn", "-Xmaxerrs", "3", "-d", "classes"]).current_dir(workspace.path());
    for (name, source) in SOURCES {
        workspace.write(name, source.as_bytes())?;
        compiler.arg(name);
    }
    let message = "could not compile the worker for Java functions";
    let output = compiler.output().map_err(|error| Error::io(message, &error))?;
    if !output.status.success() {
        return Err(Error::new(Code::FailedPrecondition, message)
            .with_detail(String::from_utf8_lossy(&output.stderr).trim())
            .with_hint(SETUP_HINT));
    }
    read_classes(&workspace.path().join(PACKAGE_DIRECTORY)).map_err(|error| Error::io(message, &error))
}

fn read_classes(directory: &Path) -> io::Result<ClassFiles> {
    let mut classes = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        classes.push((entry.file_name().to_string_lossy().into_owned(), fs::read(entry.path())?));
    }
    Ok(classes)
}
