//! Tests features in combination. A seed yields a query, data, connectors, settings, operations and faults. The job runs
//! on real processes, and its committed output must equal DuckDB's answer. See `docs/internals/scenarios.md`.

#![expect(clippy::expect_used, clippy::panic, reason = "helpers of tests fail them by panicking")]

mod campaign;
mod conformance;
mod coverage;
mod known_faults;
mod model;
mod oracle;
mod system;

use std::collections::BTreeSet;
use std::str::FromStr;
use std::time::{Duration, Instant};

use weir_integration_tests::cluster::DEADLINE;
use weir_testkit::skips;

use campaign::Campaign;
use coverage::Status;
use known_faults::KNOWN_FAULTS;
use model::Scenario;
use model::setup::Aggregates;
use system::servers::Servers;

/// The seeds of the test suite. They are chosen to cover many pairs of features in little time.
const FIXED_SEEDS: [u64; 10] = [956, 1534, 2891, 3788, 3925, 4199, 4257, 5321, 5368, 5464];
/// The further seeds of the full size, which combine the same features in other ways.
const FULL_SIZE_SEEDS: [u64; 2] = [2705, 5032];

#[test]
fn fixed_seeds_include_every_connector_operation_and_kind_of_input() {
    let kinds =
        ["source=", "sink=", "operation=", "partitions=", "watermarks=", "bad_input=", "step=Expire", "step=Rollback"];
    let features = |seed| Scenario::generate(seed).features();
    let mut absent: BTreeSet<String> = (0..500).flat_map(features).collect();
    FIXED_SEEDS.into_iter().flat_map(features).for_each(|feature| _ = absent.remove(&feature));
    // These servers take long to start, and other tests of the suite use them.
    let is_costly = |feature: &str| ["=Bucket", "=Search", "=Iceberg"].iter().any(|value| feature.ends_with(value));
    absent.retain(|feature| kinds.iter().any(|kind| feature.starts_with(kind)) && !is_costly(feature));
    assert!(absent.is_empty(), "add seeds with {absent:?}; `cargo xtask scenarios --with FEATURE` finds some");
}

#[test]
fn scenarios_of_fixed_seeds_give_exact_results() {
    let Some(servers) = Servers::new() else { return };
    let seeds = FIXED_SEEDS.iter().chain(weir_testkit::size::sized(&[][..], &FULL_SIZE_SEEDS));
    let mut scenarios: Vec<Scenario> = seeds.copied().map(Scenario::generate).collect();
    // The seeds were chosen for their coverage of built-in aggregates, and workers would lengthen their runs.
    for scenario in &mut scenarios {
        scenario.setup.aggregates = Aggregates::BuiltIn;
    }
    for known in KNOWN_FAULTS {
        let omitted: Vec<u64> = scenarios.extract_if(.., |it| (known.affects)(it)).map(|it| it.seed).collect();
        skips::report_known_fault(&format!("{} Omitted seeds: {omitted:?}", known.description));
    }
    scenarios.retain(Servers::can_run);
    let count = scenarios.len();
    let report = Campaign { threads: 1, timeout: DEADLINE, shrink_runs: 0 }.run(&servers, scenarios.into_iter());
    report.conclude();
    assert_eq!(report.passed, count, "a rejection has ended a scenario");
    assert!(report.snapshots_compared > 0 || count < FIXED_SEEDS.len(), "no output was compared at a savepoint");
}

#[test]
fn the_stored_results_of_a_function_do_not_prevent_the_rebuild_of_a_cdc_job() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 7109, "backlog": "Small",
        "setup": {"source": "PostgresCdc", "operation": "Group", "input": "AntiJoin", "function": "Python", "sink_mode": "Upsert"},
        "clauses": {"filters": [46], "items": [1, 14, 2], "key": 63, "limit": 68},
        "steps": [{"Feed": ["Small", "None"]}, "Check", {"Update": [[["AddFilter", 73]], null]}]}"#;
    run_script(&servers, script);
}

#[test]
fn a_filter_from_now_keeps_the_windows_of_user_defined_aggregates() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 1, "backlog": "Small", "clauses": {"items": [2, 1, 5], "key": 81, "limit": 8},
        "setup": {"operation": "Tumble", "summary": "Yes", "aggregates": "Python", "sink_mode": "Upsert"},
        "steps": ["Expire", {"UpdateFromNow": "FilterNewRows"}]}"#;
    run_script(&servers, script);
}

#[test]
fn a_filter_from_now_keeps_the_rows_of_an_anti_join_that_writes_a_changelog() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 1, "backlog": "Small", "clauses": {"items": [48, 74], "key": 14},
        "setup": {"input": "AntiJoin", "condition": "Inequality"},
        "steps": ["Expire", {"UpdateFromNow": "FilterNewRows"}, {"Feed": ["Small", "None"]}]}"#;
    run_script(&servers, script);
}

#[test]
fn changes_that_become_rows_and_changes_again_give_the_same_results() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 1, "backlog": "Small", "clauses": {"items": [6, 1, 4], "key": 0},
        "setup": {"source": "ChangeStream", "operation": "Group", "input": "LeftJoin", "summary": "Yes", "parallelism": "Two",
            "conversion": "RoundTrip"},
        "steps": ["Check", {"Restore": "Three"}, {"Update": [[["RenameTables", 0]], null]}, {"Feed": ["Small", "None"]}]}"#;
    run_script(&servers, script);
}

#[test]
fn a_job_with_a_registry_and_http_lookups_survives_an_outage_and_an_update() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 1, "backlog": "Small", "clauses": {"items": [1, 2, 3], "key": 0},
        "setup": {"source": "Kafka", "input": "Lookup", "sink": "Kafka", "sink_mode": "Append", "encoding": "Protobuf",
            "lookups": "Http"},
        "steps": ["Check", "Outage", {"Restore": "Two"}, {"Update": [[["RenameTables", 0]], null]}, {"Feed": ["Small", "None"]}]}"#;
    run_script(&servers, script);
}

#[test]
fn a_filter_from_now_keeps_distinct_values_with_a_ttl() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 1, "backlog": "Small", "clauses": {"items": [6, 1, 7], "key": 1},
        "setup": {"operation": "Group", "summary": "Yes", "settings": "Custom", "ttl": "Week"},
        "steps": ["Expire", {"UpdateFromNow": "FilterNewRows"}]}"#;
    run_script(&servers, script);
}

#[test]
fn refreshes_of_distinct_rows_do_not_change_a_spilled_join_and_its_aggregation() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 1, "backlog": "Medium", "clauses": {"items": [6, 1, 4], "key": 0},
        "setup": {"operation": "Group", "input": "LeftJoin", "parallelism": "Two", "settings": "Custom", "interval": "Short",
            "barriers": "Unaligned", "memory": "Spilling", "ttl": "Week", "duplicates": "Distinct"},
        "steps": ["Check", {"Feed": ["Medium", "None"]}, {"Restore": "Three"}, {"Feed": ["Medium", "None"]}]}"#;
    run_script(&servers, script);
}

#[test]
fn the_hot_keys_of_an_anti_join_with_a_ttl_survive_a_spill_an_update_and_a_restore() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 1, "backlog": "Medium", "clauses": {"items": [0, 1]},
        "setup": {"source": "ChangeStream", "input": "AntiJoin", "sink_mode": "Upsert", "settings": "Custom",
            "interval": "Short", "memory": "Spilling", "ttl": "Week"},
        "steps": ["Check", {"Feed": ["Medium", "None"]}, {"Update": [[["WidenColumns", 0]], null]}, {"Restore": "Two"},
            {"Feed": ["Medium", "None"]}]}"#;
    run_script(&servers, script);
}

#[test]
fn a_slot_is_dropped_after_a_restore_with_another_address_and_password() {
    let Some(servers) = Servers::new() else { return };
    // Only the third change both leaves the address that owns the slot and invalidates its password.
    let script = r#"{"seed": 1, "backlog": "Small", "setup": {"source": "PostgresCdc"}, "clauses": {},
        "steps": ["Check", "ChangeAccess", "ChangeAccess", "ChangeAccess"]}"#;
    run_script(&servers, script);
}

#[test]
fn nothing_is_left_behind_after_the_passwords_of_a_running_job_have_changed() {
    let Some(servers) = Servers::new() else { return };
    for renewal in ["Update", "Resume"] {
        let script = r#"{"seed": 1, "backlog": "Small", "clauses": {"items": [0]},
            "setup": {"source": "PostgresCdc", "operation": "Group", "sink_mode": "Upsert", "sink": "Postgres"},
            "steps": ["Check", "ChangeAccess", "Check", {"RotatePasswords": "RENEWAL"}]}"#;
        run_script(&servers, &script.replace("RENEWAL", renewal));
    }
}

#[test]
fn a_table_that_an_update_has_added_to_a_restored_job_can_be_read_again() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 731004, "backlog": "Small",
        "setup": {"source": "Kafka", "operation": "Group", "sink_mode": "Upsert"},
        "clauses": {"filters": [78], "items": [12, 79, 2], "key": 49, "limit": 77},
        "steps": ["Check", {"Restore": "One"}, {"Update": [[["ChangeInput", 17], ["ChangeInput", 81]], null]}, "Check",
            {"Update": [[["ChangeInput", 17], ["ChangeInput", 81]], null]}]}"#;
    run_script(&servers, script);
}

#[test]
fn the_staging_table_of_a_removed_sink_is_dropped_after_a_crash_at_the_switch() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 1, "backlog": "Small", "clauses": {"items": [0]},
        "setup": {"operation": "Group", "sink_mode": "Upsert", "sink": "Postgres"},
        "steps": ["Check", {"Update": [[["MoveSink", 0]], {"Crash": "Switched"}]}]}"#;
    run_script(&servers, script);
}

#[test]
fn an_upsert_table_keeps_its_processing_time_for_a_lookup_join() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 1, "backlog": "Medium", "clauses": {"items": [0, 2], "key": 1},
        "setup": {"source": "UpsertKafka", "operation": "Group", "input": "Lookup", "parallelism": "Two"},
        "steps": ["Check", {"Restore": "Three"}, {"Feed": ["Medium", "None"]}]}"#;
    run_script(&servers, script);
}

#[test]
fn an_update_follows_the_swap_of_a_table_that_does_not_change_the_results() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 920127, "backlog": "Small", "clauses": {"filters": [82], "items": [3], "key": 41},
        "setup": {"source": "MySqlCdc", "operation": "Group", "sink_mode": "Upsert", "arguments": "Mixed"},
        "steps": [{"Migrate": "SwapTable"}, {"Kill": "AllTaskManagers"}, "Check", {"Update": [[["AddFilter", 26]], null]}]}"#;
    run_script(&servers, script);
}

#[test]
fn spilled_percentiles_follow_changes_through_a_kill_and_an_update() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 1, "backlog": "Medium", "clauses": {"items": [10, 11], "key": 1},
        "setup": {"source": "ChangeStream", "operation": "Group", "sink_mode": "Upsert", "arguments": "Mixed",
            "settings": "Custom", "memory": "Spilling", "materialized": "Yes"},
        "steps": ["Check", {"Feed": ["Medium", "None"]}, {"Kill": "AllTaskManagers"}, "Check",
            {"Update": [[["MoveSink", 0]], null]}, {"Feed": ["Medium", "None"]}]}"#;
    run_script(&servers, script);
}

#[test]
fn spilled_groups_outlast_an_outage_and_start_again_after_their_ttl() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 1, "backlog": "Medium", "clauses": {"items": [0, 6]},
        "setup": {"operation": "Group", "sink_mode": "Upsert", "settings": "Custom", "memory": "Spilling", "ttl": "Week"},
        "steps": ["Check", "OutlastTtl", "ExpireState", {"Restore": "Two"}]}"#;
    run_script(&servers, script);
}

#[test]
fn the_expired_rows_of_a_join_follow_changes_after_an_update_has_removed_the_ttl() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 1, "backlog": "Small", "clauses": {"items": [0, 3]},
        "setup": {"source": "ChangeStream", "input": "LeftJoin", "sink_mode": "Upsert", "settings": "Custom", "ttl": "Week"},
        "steps": ["ExpireState", {"Update": [[["RemoveTtl", 0]], null]}, {"Feed": ["Medium", "None"]}]}"#;
    run_script(&servers, script);
}

#[test]
fn a_join_whose_keys_exceed_a_quota_follows_changes_through_a_kill_and_an_update() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 1, "backlog": "Medium", "clauses": {"items": [0, 6]},
        "setup": {"source": "ChangeStream", "input": "LeftJoin", "operation": "Group", "sink_mode": "Upsert"},
        "steps": ["LimitMemory", {"Feed": ["Medium", "None"]}, {"Kill": "AllTaskManagers"}, "Check",
            {"Update": [[["AddFilter", 26]], null]}, {"Feed": ["Medium", "None"]}]}"#;
    run_script(&servers, script);
}

#[test]
fn the_rows_that_wait_for_a_lagging_partition_exceed_a_quota_through_a_kill_and_an_update() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 1, "backlog": "Small", "clauses": {"items": [0]},
        "setup": {"layout": "UnevenPartitions", "input": "TemporalJoin", "operation": "EventTimeOver", "sink_mode": "Append"},
        "steps": ["LimitMemory", {"Feed": ["Large", "Partition"]}, {"Feed": ["Large", "Partition"]}, "Savepoint",
            {"Kill": "AllTaskManagers"}, {"Feed": ["Small", "None"]}, "Check", {"Update": [[["MoveSink", 0]], null]}]}"#;
    run_script(&servers, script);
}

#[test]
fn tables_stay_right_under_quotas_and_in_a_replaced_store() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 1, "backlog": "Small", "clauses": {"items": [0, 9]},
        "setup": {"source": "Directory", "operation": "Group", "sink_mode": "Upsert", "sink": "Postgres", "materialized": "Yes"},
        "steps": ["RotateSavepoints", {"EditGroup": "AllTaskManagers"}, "LimitMemory", "ReplaceStore"]}"#;
    run_script(&servers, script);
}

#[test]
fn a_captured_database_is_replicated_beside_its_job() {
    let Some(servers) = Servers::new() else { return };
    let script = r#"{"seed": 1, "backlog": "Medium", "clauses": {"items": [0]},
        "setup": {"source": "PostgresCdc", "operation": "Group", "sink_mode": "Upsert"},
        "steps": [{"Replicate": ["Enforced", "AllTaskManagers"]}]}"#;
    run_script(&servers, script);
}

#[test]
#[ignore = "`cargo xtask scenarios` runs it"]
fn long_run() {
    let servers = Servers::new().expect("DuckDB, which .ci/servers fetches");
    let campaign = Campaign {
        threads: flag("THREADS").unwrap_or(2),
        timeout: flag("TIMEOUT").map_or(DEADLINE / 2, Duration::from_secs),
        shrink_runs: flag("SHRINK").unwrap_or(30),
    };
    if let Some(scripts) = flag::<String>("SCRIPT") {
        let scenarios = scripts.lines().map(|script| serde_json::from_str(script).expect("the script of a scenario"));
        return campaign.run(&servers, scenarios).conclude();
    }
    let deadline = Instant::now() + Duration::from_mins(flag("MINUTES").unwrap_or(30));
    let required = flag::<String>("WITH").unwrap_or_default();
    let has_features = |scenario: &Scenario| {
        let features = scenario.features();
        let has = |prefix: &str| features.iter().any(|feature| feature.starts_with(prefix));
        required
            .split(',')
            .all(|wanted| wanted.strip_prefix('!').map_or_else(|| has(wanted), |excluded| !has(excluded)))
    };
    assert!((0..50_000).map(Scenario::generate).any(|it| has_features(&it)), "no scenario has the features {required}");
    let seeds = (flag("SEED").unwrap_or(0)..).take_while(|_| Instant::now() < deadline);
    let scenarios = seeds.map(Scenario::generate).filter(has_features).filter(Servers::can_run);
    let mut report = campaign.run(&servers, scenarios.take(flag("COUNT").unwrap_or(usize::MAX)));
    KNOWN_FAULTS.iter().for_each(|known| println!("known fault: {}", known.description));
    if let Some(file) = flag::<String>("PAIRS") {
        report.coverage.add_possible_pairs();
        std::fs::write(&file, report.coverage.lines().join("\n")).expect("a writable file");
        println!("{file} lists all pairs, of which {} are untested", report.coverage.count(Status::Untested));
    }
    report.conclude();
    assert!(report.passed > 0, "no scenario has run to its end; a server may be missing");
}

fn run_script(servers: &Servers, script: &str) {
    let scenario = serde_json::from_str(script).expect("the script of a scenario");
    let scenarios = std::iter::once(scenario).filter(Servers::can_run);
    Campaign { threads: 1, timeout: DEADLINE, shrink_runs: 0 }.run(servers, scenarios).conclude();
}

/// Returns the value of a flag of `cargo xtask scenarios`.
fn flag<T: FromStr>(name: &str) -> Option<T> {
    let value = std::env::var(format!("WEIR_SCENARIO_{name}")).ok()?;
    Some(value.parse().unwrap_or_else(|_| panic!("{value:?} is not valid for --{}", name.to_lowercase())))
}
