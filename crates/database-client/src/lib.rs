//! Clients for PostgreSQL, MySQL and MariaDB: connections, table descriptions, and conversions between database values
//! and Arrow columns.
//!
//! Every connection obeys the allowed hosts of its table. Sessions use UTF-8 and UTC, so a value is decoded in the same
//! way whether it comes from a query or from the log. An error is retryable if the connection was lost, the server is
//! restarting, or the statement met a deadlock or a timeout.

pub mod mysql;
pub mod postgres;

mod condition;
mod decode;
mod description;
mod encode;
mod references;
mod rejections;
mod session;
mod settings;
mod zone;

pub use weir_connector_kinds::jdbc::{Dialect, TableName};

pub use self::condition::{constants, timestamp_literal, where_condition};
pub use self::decode::{ColumnDecoder, RowDecoder, is_misfit_of};
pub use self::description::{ColumnDescription, TableDescription, ValueType};
pub use self::encode::{Literals, bytes_literal, check_writable};
pub use self::references::{ForeignKey, foreign_keys, parents_first};
pub use self::rejections::{is_caused_by_rows, is_invalid_value, is_lock_timeout};
pub use self::session::{Row, Session};
pub use self::settings::ConnectionSettings;
