//! Tests listeners and outgoing connections against each other over loopback.

#[cfg(test)]
mod certificates;
#[cfg(test)]
mod outbound;
#[cfg(test)]
mod support;
#[cfg(test)]
mod trust;
