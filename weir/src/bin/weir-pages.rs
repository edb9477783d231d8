//! Generates the manual pages of all programs and the shell completions of the CLI, for inclusion in packages. Usage:
//! `weir-pages DIRECTORY`.

use std::path::{Path, PathBuf};

use clap::{Command, CommandFactory};
use clap_complete::Shell;

fn main() -> std::io::Result<()> {
    let directory = PathBuf::from(std::env::args_os().nth(1).unwrap_or_else(|| ".".into()));
    std::fs::create_dir_all(&directory)?;
    let servers = [
        ("weir-jobmanager", weir_jobmanager::daemon::Args::command()),
        ("weir-taskmanager", weir_taskmanager::Args::command()),
        ("weir-store", weir_stream_store::server::daemon::Args::command()),
    ];
    for (name, command) in servers {
        clap_mangen::Man::new(command.name(name)).render(&mut file(&directory, &format!("{name}.1"))?)?;
    }
    for shell in [Shell::Bash, Shell::Fish, Shell::Zsh] {
        clap_complete::generate_to(shell, &mut weir_cli::command(), "weir", &directory)?;
    }
    pages(weir_cli::command(), &directory)
}

/// Writes a manual page for the CLI and one for each subcommand, such as `weir-snapshots-list(1)`.
fn pages(mut command: Command, directory: &Path) -> std::io::Result<()> {
    command.build();
    clap_mangen::generate_to(command, directory)
}

fn file(directory: &Path, name: &str) -> std::io::Result<std::fs::File> {
    std::fs::File::create(directory.join(name))
}
