//! The warnings about change events that can be read, but may give wrong results.

pub(super) const OLD_ROW_DIFFERS: &str = "the old row of an event differs from the last row of its key, so results may be wrong. If old rows \
    are partial or events are repeated, set 'changelog.mode' = 'upsert'";
pub(super) const OLD_ROW_MAY_BE_PARTIAL: &str = "the old row of an event has NULL where the added rows had values, so it may be partial and \
    results may be wrong. Make the database log complete rows, and then set the format's option 'assume-complete-rows'";
pub(super) const OLD_ROW_MAY_HAVE_DEFAULTS: &str = "the old row of a delete cannot be verified, and may have column defaults in place of its \
    values. Results are wrong unless PostgreSQL's replica identity is FULL. If it is, set the format's option 'assume-complete-rows'";
pub(super) const NEW_ROW_MAY_BE_PARTIAL: &str = "an update omits a column, which is read as NULL. Results are wrong unless MySQL's \
    binlog_row_image is FULL. If it is, set the format's option 'assume-complete-rows'";
pub(super) const KEY_MAY_BE_PADDING: &str = "a delete has zero as its key, which may be padding. Results are wrong unless PostgreSQL's replica \
    identity includes the PRIMARY KEY. If it does, set the format's option 'assume-complete-rows'";
pub(super) const REPEATED_INSERT: &str = "an event adds a row for a key that already has one, so results count the key twice. If \
    events or snapshots are repeated, set 'changelog.mode' = 'upsert'";
pub(super) const REPEATED_RETRACTION: &str = "an event updates or deletes a row that has been deleted already, so results may be \
    wrong. If events are repeated, set 'changelog.mode' = 'upsert'";
pub(super) const COLUMNS_CHANGED: &str = "the columns of the events have changed, and an old row equals none of the added rows, so \
    results may be wrong. Declare a PRIMARY KEY and set 'changelog.mode' = 'upsert'";
pub(super) const COLUMN_DROPPED: &str = "an update omits a column that earlier rows had, which is read as NULL. If the column was \
    dropped, or NULLs are omitted, set the format's option 'assume-complete-rows'";
pub(super) const NAME_IN_OTHER_CASE: &str = "a column is read as NULL, because its field in the events is spelled in another letter \
    case. Declare the column with the name of the field";
pub(super) const MAY_BE_PLACEHOLDER: &str = "an array of booleans may be Debezium's placeholder for an unchanged long value, and \
    is read as it is. Enable Debezium's ReselectColumnsPostProcessor, or set the format's option 'unavailable-value-placeholder' \
    to '' if the table has no long values";
