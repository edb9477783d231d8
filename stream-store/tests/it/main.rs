//! Tests of the store, as a library and as a server.

#[cfg(test)]
mod groups;
#[cfg(test)]
mod remote_transactions;
#[cfg(test)]
mod server;
#[cfg(test)]
mod storage;
#[cfg(test)]
mod support;
#[cfg(test)]
mod transactions;
