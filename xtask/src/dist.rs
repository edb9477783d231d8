//! `cargo xtask dist`, which builds an archive, a `.deb`, an `.rpm` and the input of the container image.
//!
//! All four have the same files: the combined executable, manual pages, shell completions, a systemd unit,
//! configuration files, and the licences of all linked dependencies.

mod notices;
mod profile;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::run::{self, cargo, root, succeed, write_executable};

/// The oldest glibc that the packages support, which is that of Debian 11 and Ubuntu 20.04.
const GLIBC: &str = "2.31";

/// The symlink names under which the combined executable runs as a server.
const SERVERS: [&str; 3] = ["weir-jobmanager", "weir-taskmanager", "weir-store"];

/// The release that is being packaged.
struct Package {
    version: String,
    /// The architecture, as `uname -m` prints it.
    machine: &'static str,
    /// The required glibc version.
    glibc: String,
    /// The staging directory, which mirrors the installed layout from `/`.
    files: PathBuf,
    output: PathBuf,
}

pub(crate) fn run(arguments: &[String]) -> Result<()> {
    let mut glibc = GLIBC;
    match arguments {
        [] => {}
        [flag, wanted] if flag == "--glibc" => glibc = wanted,
        _ => bail!("`cargo xtask dist` takes --glibc VERSION, or --glibc host for that of this machine"),
    }
    let output = run::target_directory()?.join("dist");
    let programs = build(glibc, &output)?;
    let files = output.join("files");
    if files.exists() {
        fs::remove_dir_all(&files)?;
    }
    let version = run::metadata()?["packages"]
        .as_array()
        .and_then(|packages| packages.iter().find(|package| package["name"] == "weir")?["version"].as_str())
        .context("there is no package weir")?
        .to_owned();
    let glibc = if glibc == "host" { host_glibc()? } else { glibc.to_owned() };
    let package = Package { version, machine: std::env::consts::ARCH, glibc, files, output };
    package.lay_out(&programs)?;
    let made = [package.archive()?, package.deb()?, package.rpm()?];
    for file in made.into_iter().flatten() {
        println!("{} ({} MB)", file.display(), fs::metadata(&file)?.len() / 1_000_000);
    }
    let image = package.image()?;
    let tag = format!("weir:{}", package.version);
    println!("the container image: docker build -t weir -t {tag} {}", image.display());
    println!("its variant for functions: deploy/functions-image {} -t {tag}-functions", image.display());
    Ok(())
}

/// Builds the programs and returns their directory. Zig links them against an old glibc, because the build machine's
/// may be newer than the users'.
fn build(glibc: &str, output: &Path) -> Result<PathBuf> {
    let mut command = cargo();
    command.args(["build", "--release", "--locked", "--workspace", "--features", "weir/packages"]);
    command.args(["--bin", "weir", "--bin", "weir-pages"]);
    let mut built = run::target_directory()?;
    if glibc != "host" {
        // Use one target directory per glibc version. Cargo does not track the version, and would reuse stale
        // artifacts.
        built = output.join(format!("glibc-{glibc}"));
        command.arg("--target-dir").arg(&built);
        let zig = output.join("zig");
        if !zig.join("bin/cargo-zigbuild").exists() {
            succeed(Command::new("python3").args(["-m", "venv"]).arg(&zig))
                .context("Python is needed for its package of Zig")?;
            succeed(Command::new(zig.join("bin/pip")).args([
                "install",
                "--quiet",
                "cargo-zigbuild==0.24.1",
                "ziglang==0.17.1",
            ]))?;
        }
        // Wrap Zig as `cc`, which both compiles the C code of dependencies and links.
        let linkers = output.join("linkers");
        fs::create_dir_all(&linkers)?;
        let target = format!("{}-linux-gnu.{glibc}", std::env::consts::ARCH);
        let zig = zig.join("bin");
        // An instrumented build passes `-u SYMBOL`, which Zig accepts only as one word.
        let join = r#"for word; do shift; if [ "$word" = -u ]; then u=-u; else set -- "$@" "$u$word"; u=; fi; done"#;
        write_executable(
            &linkers.join("cc"),
            &format!(
                "#!/bin/sh\nu=\n{join}\nPATH='{}':$PATH exec cargo-zigbuild zig cc -- -target {target} \"$@\"\n",
                zig.display()
            ),
        )?;
        let path = std::env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{}:{path}", linkers.display()));
    }
    profile::build_optimised(command, &built, &output.join("training"))?;
    Ok(built.join("release"))
}

fn host_glibc() -> Result<String> {
    let said = Command::new("ldd").arg("--version").output().context("could not start ldd")?.stdout;
    let said = String::from_utf8_lossy(&said).into_owned();
    let version = said.lines().next().and_then(|line| line.rsplit(' ').next());
    Ok(version.context("ldd does not say its version")?.to_owned())
}

impl Package {
    /// Copies all files to their install locations in the staging directory.
    fn lay_out(&self, programs: &Path) -> Result<()> {
        let bin = self.directory("usr/bin")?;
        succeed(Command::new("strip").arg("-o").arg(bin.join("weir")).arg(programs.join("weir")))?;
        for server in SERVERS {
            symlink("weir", bin.join(server))?;
        }
        self.pages(programs)?;
        let deploy = root().join("deploy");
        let etc = self.directory("etc/weir")?;
        for server in ["store", "jobmanager", "taskmanager"] {
            let name = format!("{server}.toml");
            fs::copy(deploy.join("package").join(&name), etc.join(&name))?;
        }
        fs::copy(
            deploy.join("systemd/weir@.service"),
            self.directory("usr/lib/systemd/system")?.join("weir@.service"),
        )?;
        fs::copy(deploy.join("package/sysusers.conf"), self.directory("usr/lib/sysusers.d")?.join("weir.conf"))?;
        let documents = self.directory("usr/share/doc/weir")?;
        fs::copy(root().join("LICENSE"), documents.join("copyright"))?;
        fs::write(documents.join("THIRD-PARTY"), notices::all()?)?;
        copy_folder(&root().join("examples"), &documents.join("examples"))?;
        copy_folder(&root().join("docs"), &documents.join("docs"))
    }

    fn pages(&self, programs: &Path) -> Result<()> {
        let made = self.output.join("pages");
        if made.exists() {
            fs::remove_dir_all(&made)?;
        }
        succeed(Command::new(programs.join("weir-pages")).arg(&made))?;
        for entry in fs::read_dir(&made)? {
            let entry = entry?;
            let name = entry.file_name().into_string().ok().context("a page has a name that is no text")?;
            let (directory, name) = match name.as_str() {
                "weir.bash" => ("usr/share/bash-completion/completions", "weir"),
                "weir.fish" => ("usr/share/fish/vendor_completions.d", "weir.fish"),
                "_weir" => ("usr/share/zsh/site-functions", "_weir"),
                page => ("usr/share/man/man1", page),
            };
            fs::copy(entry.path(), self.directory(directory)?.join(name))?;
        }
        Ok(())
    }

    fn directory(&self, path: &str) -> Result<PathBuf> {
        let directory = self.files.join(path);
        fs::create_dir_all(&directory)?;
        Ok(directory)
    }

    /// Builds a relocatable tarball for any Linux, with `bin`, `lib`, `share` and `etc` side by side.
    fn archive(&self) -> Result<Option<PathBuf>> {
        let name = format!("weir-{}-{}-linux", self.version, self.machine);
        let file = self.output.join(format!("{name}.tar.gz"));
        let place = format!("s,^,{name}/,");
        let mut tar = Command::new("tar");
        tar.arg("-C").arg(self.files.join("usr")).args(["--owner=0", "--group=0", "--sort=name"]);
        // Do not transform symlink targets, which are relative to their own directory.
        tar.arg("--transform").arg(format!("flags=r;{place}")).arg("-czf").arg(&file).args(["bin", "lib", "share"]);
        tar.arg("-C").arg(&self.files).arg("etc");
        succeed(&mut tar)?;
        Ok(Some(file))
    }

    /// Creates the build context of the container image.
    fn image(&self) -> Result<PathBuf> {
        let image = self.output.join("image");
        succeed(Command::new(root().join("deploy/rootfs")).arg(self.files.join("usr/bin")).arg(&image))?;
        let documents = image.join("system/usr/share/doc/weir");
        fs::create_dir_all(&documents)?;
        for name in ["copyright", "THIRD-PARTY"] {
            fs::copy(self.files.join("usr/share/doc/weir").join(name), documents.join(name))?;
        }
        Ok(image)
    }

    fn deb(&self) -> Result<Option<PathBuf>> {
        if !has("dpkg-deb") {
            eprintln!("no .deb is made: there is no dpkg-deb");
            return Ok(None);
        }
        let machine = match self.machine {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        let tree = self.output.join("deb");
        if tree.exists() {
            fs::remove_dir_all(&tree)?;
        }
        succeed(Command::new("cp").arg("-a").arg(&self.files).arg(&tree))?;
        let control = tree.join("DEBIAN");
        fs::create_dir(&control)?;
        fs::write(
            control.join("control"),
            format!(
                "Package: weir\nVersion: {}\nArchitecture: {machine}\nMaintainer: Weir's developers <weir@localhost>\n\
                 Section: database\nPriority: optional\nDepends: libc6 (>= {})\n\
                 Description: distributed stream processing engine\n \
                 Weir runs SQL in Flink's dialect continuously over streams of events, with event\n \
                 time, updating results, checkpoints, savepoints and exactly-once output.\n",
                self.version, self.glibc
            ),
        )?;
        fs::write(
            control.join("conffiles"),
            "/etc/weir/store.toml\n/etc/weir/jobmanager.toml\n/etc/weir/taskmanager.toml\n",
        )?;
        write_executable(&control.join("postinst"), &installed()?)?;
        let file = self.output.join(format!("weir_{}_{machine}.deb", self.version));
        succeed(Command::new("dpkg-deb").args(["--root-owner-group", "-Zgzip", "--build"]).arg(&tree).arg(&file))?;
        Ok(Some(file))
    }

    fn rpm(&self) -> Result<Option<PathBuf>> {
        if !has("rpmbuild") {
            eprintln!("no .rpm is made: there is no rpmbuild");
            return Ok(None);
        }
        let mut rpmbuild = Command::new("rpmbuild");
        let define = |name: &str, value: &str| ["--define".to_owned(), format!("{name} {value}")];
        let text = |path: &Path| path.display().to_string();
        rpmbuild.arg("-bb").arg("--quiet").args(["--target", self.machine]);
        rpmbuild.args(define("_topdir", &text(&self.output.join("rpm")))).args(define("_rpmdir", &text(&self.output)));
        rpmbuild.args(define("_rpmfilename", "weir-%{VERSION}-1.%{ARCH}.rpm"));
        rpmbuild.args(define("weir_version", &self.version)).args(define("weir_glibc", &self.glibc));
        // An RPM macro ends at the end of its line, unless it is in braces.
        let installed = format!("{{{}}}", installed()?);
        rpmbuild.args(define("weir_files", &text(&self.files))).args(define("weir_installed", &installed));
        // The binary is already stripped, so skip RPM's post-processing.
        rpmbuild.args(define("__os_install_post", "%{nil}")).args(define("debug_package", "%{nil}"));
        rpmbuild.arg(root().join("deploy/package/weir.spec"));
        succeed(&mut rpmbuild)?;
        Ok(Some(self.output.join(format!("weir-{}-1.{}.rpm", self.version, self.machine))))
    }
}

/// Returns the post-install script of the Debian and RPM packages.
fn installed() -> Result<String> {
    Ok(fs::read_to_string(root().join("deploy/package/installed.sh"))?)
}

fn has(program: &str) -> bool {
    Command::new(program).arg("--version").output().is_ok()
}

fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    succeed(Command::new("cp").arg("-r").arg(from).arg(to))
}
