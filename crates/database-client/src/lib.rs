//! Connections to PostgreSQL, MySQL and MariaDB.
