//! Tests of the Kafka client against fake and real brokers.

#[cfg(test)]
mod connections;
#[cfg(test)]
mod elections;
#[cfg(test)]
mod kafka;
