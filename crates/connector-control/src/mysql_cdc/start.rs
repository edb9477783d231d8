//! Resolves a startup mode to a binlog position between two transactions.

use mysql_async::binlog::events::{Event, GtidEvent};
use weir_connector_kinds::mysql_cdc::StartupMode;
use weir_database_client::{ConnectionSettings, Dialect};
use weir_types::{Code, Error, Result};

use super::gtids::GtidSet;
use super::server::{BinlogFile, BinlogFiles, BinlogPosition, Connection, EventStream, FIRST_EVENT, event_type};

/// Returns the position at which a new job starts. It always opens the binlog, which checks the user's privileges.
pub(super) async fn position(
    settings: &ConnectionSettings,
    files: &BinlogFiles,
    mode: StartupMode<'_>,
    warnings: &mut Vec<String>,
) -> Result<BinlogPosition> {
    let mut connection = Connection::open(settings).await?;
    let end = connection.binlog_end().await?;
    let oldest = files.all().first().ok_or_else(|| Error::unavailable("the server has no binlog file"))?;
    match mode {
        StartupMode::Initial | StartupMode::Snapshot | StartupMode::Latest => {
            Ok(EventStream::open(settings, end).await?.start)
        }
        StartupMode::Earliest => Ok(open(settings, oldest).await?.start),
        StartupMode::Position(name, position) => {
            let wanted = BinlogPosition::new(name, position)?;
            files.name_at(wanted).map_err(|error| error.with_hint("SHOW BINARY LOGS lists the available files."))?;
            let events = EventStream::open(settings, BinlogPosition { position: FIRST_EVENT, ..wanted }).await?;
            let mut follows_transaction = false;
            let found = find_transaction(events, end, |start, _| {
                follows_transaction |= start < wanted.position;
                start >= wanted.position
            });
            let found = found.await?;
            if follows_transaction && found.position > wanted.position {
                return Err(Error::invalid(format!("position {position} of {name} is inside a transaction"))
                    .with_hint(format!("That transaction ends at position {}.", found.position)));
            }
            Ok(found)
        }
        StartupMode::Timestamp(millis) => {
            // A creation time is rounded down to seconds.
            let is_older = |events: &EventStream| u64::from(events.start.file_created) < millis / 1000;
            let mut candidates = files.all();
            let mut first = 0;
            while candidates.len() > 1 {
                let (older, newer) = candidates.split_at(candidates.len() / 2);
                candidates = older;
                if is_older(&open(settings, &newer[0]).await?) {
                    first += older.len();
                    candidates = newer;
                }
            }
            for file in &files.all()[first..] {
                let events = open(settings, file).await?;
                if file.number == oldest.number && file.number > 1 && !is_older(&events) {
                    warnings.push(format!("the start time is before the oldest binlog file, {}", file.name));
                }
                let mut is_found = false;
                let position = find_transaction(events, end, |_, event| {
                    is_found = commit_millis(event) >= millis;
                    is_found
                });
                let position = position.await?;
                if is_found {
                    return Ok(position);
                }
            }
            if millis / 1000 > connection.number("SELECT UNIX_TIMESTAMP()").await? {
                warnings.push("the start time is in the future, so the job starts at the end of the binlog".to_owned());
            }
            Ok(EventStream::open(settings, end).await?.start)
        }
        StartupMode::AfterGtids(gtids) => after_gtids(settings, &mut connection, files, end, gtids).await,
    }
}

async fn open(settings: &ConnectionSettings, file: &BinlogFile) -> Result<EventStream> {
    EventStream::open(settings, BinlogPosition::new(&file.name, FIRST_EVENT.into())?).await
}

/// Returns the start of the first transaction for whose position and first event `is_wanted` holds. If the current file
/// has none before `end`, returns the position after its transactions.
async fn find_transaction(
    mut events: EventStream,
    end: BinlogPosition,
    mut is_wanted: impl FnMut(u32, &Event) -> bool + Send,
) -> Result<BinlogPosition> {
    let mut at = events.start;
    while at.offset() < end.offset() {
        let event = events.next().await?;
        let code = event.header().event_type_raw();
        let is_last = matches!(code, event_type::ROTATE | event_type::STOP);
        if is_last || (event_type::starts_transaction(code) && is_wanted(at.position, &event)) {
            break;
        }
        at.position = at.position.max(event.header().log_pos());
    }
    Ok(at)
}

fn commit_millis(event: &Event) -> u64 {
    if event.header().event_type_raw() != event_type::MARIADB_GTID
        && let Ok(gtid) = event.read_event::<GtidEvent>()
        && gtid.immediate_commit_timestamp() > 0
    {
        return gtid.immediate_commit_timestamp() / 1000;
    }
    // The time is known only in seconds, so the whole second is included.
    u64::from(event.header().timestamp()) * 1000 + 999
}

/// Finds the position before which the binlog has exactly the transactions of `gtids`.
pub(super) async fn after_gtids(
    settings: &ConnectionSettings,
    connection: &mut Connection,
    files: &BinlogFiles,
    end: BinlogPosition,
    gtids: &str,
) -> Result<BinlogPosition> {
    let hint = "Start at a file and position, or use a value that @@gtid_executed has had on this server.";
    if !connection.has_gtids() {
        return Err(
            Error::new(Code::Unsupported, "a start at a GTID set requires MySQL with gtid_mode = ON").with_hint(hint)
        );
    }
    let wanted = Dialect::MySql.literal(gtids);
    for file in files.all().iter().rev() {
        let second_event = format!("SHOW BINLOG EVENTS IN {} LIMIT 1, 1", Dialect::MySql.literal(&file.name));
        let [.., previous] = connection.row::<6>(&second_event).await?;
        // The files do not list the transactions that a server has received with a backup.
        let previous = format!("CONCAT({}, ',', @@global.gtid_purged)", Dialect::MySql.literal(&previous));
        let comparison = format!("SELECT GTID_SUBSET({previous}, {wanted}), GTID_SUBTRACT({wanted}, {previous})");
        let [is_subset, rest] = connection.row(&comparison).await?;
        if is_subset != "1" {
            continue;
        }
        let rest = GtidSet::parse(&rest)?;
        let mut unseen = rest.count();
        let position = find_transaction(open(settings, file).await?, end, |_, event| {
            let is_in_set = event.read_event::<GtidEvent>().is_ok_and(|gtid| rest.contains(&(&gtid).into()));
            unseen = unseen.saturating_sub(u64::from(is_in_set));
            !is_in_set
        });
        let position = position.await?;
        if unseen > 0 {
            return Err(
                Error::invalid("the GTID set has gaps, or transactions that the server has not logged").with_hint(hint)
            );
        }
        return Ok(position);
    }
    Err(Error::new(Code::OffsetTruncated, "transactions that are not in the GTID set have been purged").with_hint(hint))
}
