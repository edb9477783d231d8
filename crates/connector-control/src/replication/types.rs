//! Chooses the types of a replicated column, and compares the types of a target. This file does no I/O.

use weir_connector_kinds::replication::{ReplicatedColumn, ReplicatedTable, TargetKind};
use weir_database_client::{ColumnDescription, Dialect, ValueType};

/// PostgreSQL's own types have lower OIDs, so every server has them.
const FIRST_USER_OID: u32 = 16384;

/// The length of a MySQL key column whose source has none. A key of three such columns fits InnoDB's limit.
const KEY_LENGTH: u64 = 255;

/// The bytes that the strings of a MySQL row may declare, and those that InnoDB must keep within its page.
const ROW_BYTES_MAX: u64 = 48_000;
const PAGE_BYTES_MAX: u64 = 5000;

pub(super) fn replicated_column(column: &ColumnDescription, is_key: bool, target: TargetKind) -> ReplicatedColumn {
    let is_same_dialect = target == TargetKind::Database(column.dialect);
    // The text form also carries the values that SQL's types lack, such as NaN, infinity and a TIME of 30 hours.
    let is_text = match &column.value_type {
        ValueType::Decimal(None) => true,
        ValueType::Time(_) => is_same_dialect || column.dialect == Dialect::MySql,
        ValueType::Array(_) => matches!(target, TargetKind::Database(_)),
        other => {
            is_same_dialect
                && column.dialect == Dialect::Postgres
                && (other.has_date() || matches!(other, ValueType::Decimal(_)))
        }
    };
    let sql_type = if is_text { "STRING".to_owned() } else { column.sql_type() };
    let target_type = match target {
        TargetKind::Lake => iceberg_type(&sql_type),
        TargetKind::Topics => String::new(),
        TargetKind::Database(Dialect::Postgres) => postgres_type(column),
        TargetKind::Database(Dialect::MySql) => mysql_type(column, is_key),
    };
    ReplicatedColumn { name: column.name.clone(), source_type: column.type_name.clone(), sql_type, target_type }
}

/// Returns Iceberg's name of a type that [`ColumnDescription::sql_type`] has returned.
fn iceberg_type(sql_type: &str) -> String {
    if let Some(element) = sql_type.strip_prefix("ARRAY<").and_then(|rest| rest.strip_suffix('>')) {
        return format!("list<{}>", iceberg_type(element));
    }
    match sql_type.split('(').next().unwrap_or_default() {
        "TINYINT" | "SMALLINT" => "int".to_owned(),
        "BIGINT" => "long".to_owned(),
        "BYTES" => "binary".to_owned(),
        "TIMESTAMP_LTZ" => "timestamptz".to_owned(),
        "DECIMAL" => sql_type.to_lowercase(),
        name => name.to_lowercase(),
    }
}

/// Declares a column that a row filter reads with its own type, because its text form would not compare as its values do.
pub(super) fn filtered_column(column: &ColumnDescription, replicated: ReplicatedColumn) -> ReplicatedColumn {
    let has_exact_type = column.value_type.has_date()
        || matches!(column.value_type, ValueType::Decimal(Some(_)))
        || (matches!(column.value_type, ValueType::Time(_)) && column.dialect == Dialect::Postgres);
    if has_exact_type { ReplicatedColumn { sql_type: column.sql_type(), ..replicated } } else { replicated }
}

/// Declares a column of a table without a key. The job groups its rows, which would turn `-0` into `0`, so floating-point numbers
/// travel as text where the target tells the two apart.
pub(super) fn counted_column(
    column: &ColumnDescription,
    replicated: ReplicatedColumn,
    target: TargetKind,
) -> ReplicatedColumn {
    let is_text = matches!(column.value_type, ValueType::Float | ValueType::Double)
        && target == TargetKind::Database(Dialect::Postgres);
    if is_text { ReplicatedColumn { sql_type: "STRING".to_owned(), ..replicated } } else { replicated }
}

/// Returns whether a column has a type that another PostgreSQL database may lack.
pub(super) fn is_user_type(column: &ColumnDescription) -> bool {
    column.type_oid >= FIRST_USER_OID
}

/// Returns a built-in type of PostgreSQL that holds the values of a column.
pub(super) fn postgres_type(column: &ColumnDescription) -> String {
    if column.dialect == Dialect::Postgres {
        // The type of a domain is already its base type.
        let is_known =
            !matches!(&column.value_type, ValueType::Other | ValueType::Array(_)) && column.type_name != "citext";
        return if is_known || !is_user_type(column) { column.type_name.clone() } else { "text".to_owned() };
    }
    match &column.value_type {
        ValueType::Boolean | ValueType::Bit(1) => "boolean".to_owned(),
        ValueType::Integer(..=16) => "smallint".to_owned(),
        ValueType::Integer(17..=32) => "integer".to_owned(),
        ValueType::Integer(33..=64) => "bigint".to_owned(),
        ValueType::Integer(_) => "numeric(20,0)".to_owned(),
        ValueType::Float => "real".to_owned(),
        ValueType::Double => "double precision".to_owned(),
        ValueType::Decimal(Some((precision, scale))) => format!("numeric({precision},{scale})"),
        ValueType::Decimal(None) => "numeric".to_owned(),
        ValueType::Bytes | ValueType::Bit(_) => "bytea".to_owned(),
        ValueType::Date => "date".to_owned(),
        ValueType::Timestamp(digits) => format!("timestamp({digits}) without time zone"),
        ValueType::Instant(digits) => format!("timestamp({digits}) with time zone"),
        ValueType::Time(_) => "interval".to_owned(),
        ValueType::Other if column.type_name == "json" => "json".to_owned(),
        ValueType::Text | ValueType::Other | ValueType::Array(_) => "text".to_owned(),
    }
}

fn mysql_type(column: &ColumnDescription, is_key: bool) -> String {
    let text = || match column.length() {
        Some(length) if is_key || length <= KEY_LENGTH => format!("varchar({length})"),
        _ if is_key => format!("varchar({KEY_LENGTH})"),
        _ => "longtext".to_owned(),
    };
    match &column.value_type {
        // MySQL's JSON would round the numbers that PostgreSQL can store.
        ValueType::Other if column.type_name == "json" && column.dialect == Dialect::MySql && !is_key => {
            "json".to_owned()
        }
        ValueType::Text | ValueType::Other | ValueType::Array(_) => text(),
        ValueType::Bytes if is_key => format!("varbinary({})", column.length().unwrap_or(KEY_LENGTH)),
        ValueType::Bytes => "longblob".to_owned(),
        _ if column.dialect == Dialect::MySql => column.type_name.clone(),
        ValueType::Boolean => "tinyint(1)".to_owned(),
        ValueType::Integer(..=16) => "smallint".to_owned(),
        ValueType::Integer(17..=32) => "int".to_owned(),
        ValueType::Integer(_) | ValueType::Bit(_) => "bigint".to_owned(),
        ValueType::Float => "float".to_owned(),
        ValueType::Double => "double".to_owned(),
        ValueType::Decimal(Some((precision @ ..=65, scale @ ..=30))) if scale <= precision => {
            format!("decimal({precision},{scale})")
        }
        // Every DECIMAL of MySQL would round some values.
        ValueType::Decimal(_) => text(),
        ValueType::Date => "date".to_owned(),
        ValueType::Time(digits) => format!("time({digits})"),
        // A TIMESTAMP ends in 2038.
        ValueType::Timestamp(digits) | ValueType::Instant(digits) => format!("datetime({digits})"),
    }
}

/// Removes the lengths of a table's strings if MySQL would reject its rows as too large.
pub(super) fn limit_row_size(table: &mut ReplicatedTable, target: TargetKind) {
    let bytes = |column: &ReplicatedColumn| {
        let is_limited = target == TargetKind::Database(Dialect::MySql) && column.target_type.starts_with("varchar");
        described(Dialect::MySql, column).length().filter(|_| is_limited).map(|characters| 4 * characters)
    };
    let sizes = || table.columns.iter().filter_map(bytes);
    if sizes().sum::<u64>() > ROW_BYTES_MAX || sizes().filter(|size| *size < 256).sum::<u64>() > PAGE_BYTES_MAX {
        for column in table.columns.iter_mut().filter(|it| bytes(it).is_some() && !table.key.contains(&it.name)) {
            "longtext".clone_into(&mut column.target_type);
        }
    }
}

/// Returns a column as it appears in CREATE TABLE and ALTER TABLE. Keys that differ in the source must differ in the
/// target, so a string in MySQL gets an exact `collation`.
pub(super) fn definition(dialect: Dialect, column: &ReplicatedColumn, is_key: bool, collation: &str) -> String {
    let is_mysql_text = dialect == Dialect::MySql && described(dialect, column).value_type == ValueType::Text;
    let collation = if is_mysql_text { format!("CHARACTER SET utf8mb4 COLLATE {collation}") } else { String::new() };
    let constraint = if is_key { "NOT NULL" } else { "NULL" };
    format!("{} {} {collation} {constraint}", dialect.quote(&column.name), column.target_type)
}

pub(super) fn described(dialect: Dialect, column: &ReplicatedColumn) -> ColumnDescription {
    ColumnDescription::new(dialect, &column.name, &column.target_type)
}

/// Returns whether the column `wide` of a target can store every value of the column `narrow` unchanged.
pub(super) fn can_hold(wide: &ColumnDescription, narrow: &ColumnDescription) -> bool {
    use ValueType::{Bytes, Decimal, Double, Float, Instant, Integer, Other, Text, Time, Timestamp};
    match (&wide.value_type, &narrow.value_type) {
        _ if wide.type_name == narrow.type_name => true,
        (Integer(_), Integer(_)) if wide.type_name.contains("unsigned") && !narrow.type_name.contains("unsigned") => {
            false
        }
        (Integer(more), Integer(less))
        | (Time(more), Time(less))
        | (Timestamp(more), Timestamp(less))
        | (Instant(more), Instant(less)) => more >= less,
        (Decimal(Some((precision, scale))), Decimal(Some((digits, fraction)))) => {
            scale >= fraction && precision.saturating_sub(*scale) >= digits.saturating_sub(*fraction)
        }
        (Double, Float) | (Decimal(None), Decimal(_)) => true,
        (Text, Text) | (Bytes, Bytes) => capacity(wide) >= capacity(narrow) && (is_padded(narrow) || !is_padded(wide)),
        // MariaDB reports a JSON column as text.
        (Text, Other) => wide.dialect == Dialect::MySql && wide.length().is_none(),
        // An ENUM or a SET has gained labels.
        (Other, Other) if wide.dialect == Dialect::MySql => {
            narrow.type_name.strip_suffix("')").is_some_and(|labels| wide.type_name.starts_with(&format!("{labels}',")))
        }
        (Other | ValueType::Array(_), _) => false,
        (wide, narrow) => wide == narrow,
    }
}

/// Returns the length up to which every string fits into a column.
fn capacity(column: &ColumnDescription) -> u64 {
    let bytes_per_unit = if column.value_type == ValueType::Text { 4 } else { 1 };
    match (column.dialect, column.type_name.as_str()) {
        (Dialect::MySql, "tinytext" | "tinyblob") => 255 / bytes_per_unit,
        (Dialect::MySql, "text" | "blob") => 65_535 / bytes_per_unit,
        (Dialect::MySql, "mediumtext" | "mediumblob") => 16_777_215 / bytes_per_unit,
        _ => column.length().unwrap_or(u64::MAX),
    }
}

/// Returns whether a column pads its values to a fixed length.
pub(super) fn is_padded(column: &ColumnDescription) -> bool {
    ["character(", "char(", "binary("].iter().any(|name| column.type_name.starts_with(name))
}

/// Returns whether a target's column would round the values of a source's column, which databases do without an error.
pub(super) fn rounds(target: &ColumnDescription, source: &ColumnDescription) -> bool {
    use ValueType::{Date, Decimal, Double, Float, Instant, Integer, Timestamp};
    match (&target.value_type, &source.value_type) {
        (Integer(_) | Decimal(Some(_)), Float | Double | Decimal(None))
        | (Float | Double, Decimal(None))
        | (Date, Timestamp(_) | Instant(_)) => true,
        (Integer(_), Decimal(Some((_, scale)))) => *scale > 0,
        (Decimal(Some((_, kept))), Decimal(Some((_, scale)))) => kept < scale,
        (Float, Decimal(Some((digits, _)))) => *digits > f32::DIGITS,
        (Double, Decimal(Some((digits, _)))) => *digits > f64::DIGITS,
        (Float, Integer(bits)) => *bits > f32::MANTISSA_DIGITS,
        (Double, Integer(bits)) => *bits > f64::MANTISSA_DIGITS,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_keeps_every_value_in_each_target() {
        use Dialect::{MySql, Postgres};
        for (source, type_name, is_key, target, sql_type, target_type) in [
            (Postgres, "numeric", false, Postgres, "STRING", "numeric"),
            (Postgres, "numeric", false, MySql, "STRING", "longtext"),
            (Postgres, "date", false, Postgres, "STRING", "date"),
            (Postgres, "text", true, MySql, "STRING", "varchar(255)"),
            (Postgres, "timestamp with time zone", false, MySql, "TIMESTAMP_LTZ(6)", "datetime(6)"),
            (MySql, "tinyint(1)", false, Postgres, "TINYINT", "smallint"),
            (MySql, "bigint unsigned", true, Postgres, "DECIMAL(20, 0)", "numeric(20,0)"),
            (MySql, "enum('a','b')", false, MySql, "STRING", "longtext"),
        ] {
            let column = replicated_column(
                &ColumnDescription::new(source, "c", type_name),
                is_key,
                TargetKind::Database(target),
            );
            assert_eq!((column.sql_type.as_str(), column.target_type.as_str()), (sql_type, target_type), "{type_name}");
        }
    }

    #[test]
    fn only_a_wider_type_holds_another() {
        let column = |type_name| ColumnDescription::new(Dialect::Postgres, "c", type_name);
        for (wide, narrow) in [
            ("bigint", "integer"),
            ("text", "character varying(9)"),
            ("numeric(9,3)", "numeric(8,2)"),
            ("character varying(9)", "character(9)"),
        ] {
            assert!(can_hold(&column(wide), &column(narrow)) && !can_hold(&column(narrow), &column(wide)), "{wide}");
        }
        for (one, other) in
            [("numeric(9,3)", "numeric(9,2)"), ("text", "integer"), ("uuid", "jsonb"), ("text[]", "integer[]")]
        {
            assert!(!can_hold(&column(one), &column(other)) && !can_hold(&column(other), &column(one)), "{one}");
        }
    }
}
