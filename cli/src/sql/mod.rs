//! `weir sql`: executes SQL statements in sequence and displays their results.

mod complete;
mod editor;
mod options;
mod paint;
mod prompt;
pub(crate) mod rows;
mod session;
mod spreadsheet;
mod stall;
pub(crate) mod statements;
mod table;
pub(crate) mod temporary;

use std::io::IsTerminal;
use std::path::Path;

use weir_types::Result;

use crate::args::Global;
use crate::args::sql::{Format, SqlArgs};
use crate::commands::run::{DML_SYNC, add_working_directory, read_script, settings};
use crate::identity::Identity;
use session::{Next, Session};
use temporary::TemporaryCluster;

/// `weir sql`.
pub(crate) async fn run(global: &Global, args: SqlArgs) -> Result<()> {
    if !args.temporary && !temporary::offer(global).await? {
        return run_session(global, args).await;
    }
    let cluster = TemporaryCluster::start(args.parallelism.unwrap_or(1)).await?;
    let options = cluster.options(global);
    cluster.serve(run_session(&options, SqlArgs { temporary: true, ..args }), global.json).await
}

async fn run_session(global: &Global, args: SqlArgs) -> Result<()> {
    let SqlArgs { execute, file, format, changelog, limit, parallelism, set, temporary, owner, namespace } = args;
    let identity = Identity::load(global)?;
    let mut options = settings(&set)?;
    options.extend(parallelism.map(|parallelism| ("parallelism.default".to_owned(), parallelism.to_string())));
    add_working_directory(global, &mut options);
    let mut session = Session {
        global: global.clone(),
        options,
        owner: identity.owner(&owner)?,
        namespace: identity.namespace(&namespace)?.unwrap_or_default(),
        said: Default::default(),
        format: format.unwrap_or(if global.json { Format::Json } else { Format::Table }),
        changelog,
        limit,
        is_prompt: false,
        has_shown: false,
        rows: None,
    };
    if temporary {
        // Otherwise the end of the session would abort its last INSERT.
        session.said.settings.insert(DML_SYNC.to_owned(), "true".to_owned());
    }
    let scripts = match (file, execute.is_empty()) {
        (Some(file), _) => vec![read_script(&file)?],
        (None, false) => execute,
        (None, true) if std::io::stdin().is_terminal() && std::io::stdout().is_terminal() => {
            return prompt::run(Session { is_prompt: true, ..session }).await;
        }
        (None, true) => vec![read_script(Path::new("-"))?],
    };
    run_scripts(session, &scripts).await
}

/// Executes the scripts statement by statement, stopping at the first failure.
async fn run_scripts(mut session: Session, scripts: &[String]) -> Result<()> {
    for statement in scripts.iter().flat_map(|script| statements::split(script)) {
        if session.execute(&statement).await? == Next::Stop {
            break;
        }
    }
    Ok(())
}
