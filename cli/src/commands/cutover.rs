//! `weir cutover`: gives the targets of a replication the indexes and sequences of its source.

use weir_api_json::jobs::Cutover;
use weir_proto::pb::client::v1 as pb;
use weir_types::{Code, Error, Result};

use crate::args::Global;
use crate::args::resync::CutoverArgs;
use crate::connect::{self, JobManager};
use crate::identity::Identity;
use crate::output;

pub(crate) async fn run(global: &Global, args: CutoverArgs) -> Result<()> {
    let CutoverArgs { job, plan: plan_only, skip_comparison, allow_differences, namespace } = args;
    let namespace = Identity::load(global)?.namespace(&namespace)?;
    let request = pb::CutOverRequest { job, namespace, plan_only, skip_comparison, allow_differences };
    let cut_over = |mut jobmanager: JobManager, request| async move { jobmanager.cut_over(request).await };
    let cutover = connect::ask(global, request, cut_over).await?;
    if global.json {
        output::print_view(&Cutover::from(&cutover))?;
    } else if cutover.steps.is_empty() {
        output::print("The targets have all indexes and sequences of the source.\n")?;
    } else {
        output::print(&cutover.steps.iter().map(step_text).collect::<String>())?;
    }
    if cutover.steps.iter().any(|step| step.outcome == "failed") {
        return Err(Error::new(Code::FailedPrecondition, "some indexes or sequences could not be copied")
            .with_hint("Remove the causes, and repeat the command."));
    }
    Ok(())
}

fn step_text(step: &pb::CutoverStep) -> String {
    let mut text = format!("{}: {}\n", step.object, step.outcome);
    if step.outcome != "copied" {
        text.extend(step.statements.iter().map(|statement| format!("  {statement};\n")));
    }
    text.extend(step.warnings.iter().map(|warning| format!("  warning: {warning}\n")));
    if let Some(error) = step.error.clone().map(Error::from) {
        text.extend(
            [Some(error.message), error.detail, error.hint].into_iter().flatten().map(|it| format!("  {it}\n")),
        );
    }
    text
}
