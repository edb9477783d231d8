//! Regenerates the expected results of the cases with Flink. `cargo xtask flink` runs this program.

use std::path::Path;
use std::process::ExitCode;

use weir_sql_tests::cases::flink::answer;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Some((flink, wanted)) = arguments.split_first() else {
        eprintln!("usage: flink DIRECTORY [PART OF A FILE'S PATH…]");
        return ExitCode::from(2);
    };
    match answer(Path::new(flink), wanted) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}\n{}", error.detail.as_deref().unwrap_or_default());
            ExitCode::FAILURE
        }
    }
}
