//! Tests of SQL scripts, of single stateful operators, and of cases whose results come from other engines.

#[cfg(test)]
mod cases;
#[cfg(test)]
mod queries;
#[cfg(test)]
mod state;
